"""Durable background runs in PostgreSQL with exact per-tenant caps and bounded fair rotation.

Write a task with `from tenantfair import task`, and annotate its context as `RunContext`. The public modules:

- Tasks: `backend`, `tenants`, `middleware`, `execution`, `signals`, `exceptions`, `compat.task`.
- Tests: `testing`, `immediate`.
- Runs and limits: `runs`, `policy`, `models`.
- Workers: `worker`, `claim`.
- Operations: `admin`, `audit`, `leases`, `moving`, `doctor`, `certify`.
- Monitoring: `metrics`, `monitoring`, `monitoring.prometheus`.
- Integrations: `contrib.celery`, `contrib.django_tenants`, `contrib.sentry`, `frameworks`.

Import them by name (`from tenantfair import runs`). They are not imported here, because Django imports this
package before its app registry is ready.
"""

from importlib import import_module

__version__ = "0.13.0"

# Imported on first use, for the same reason. Type checkers read them from __init__.pyi.
_LAZY = {
    "task": "tenantfair.tenant_task",
    "RunContext": "tenantfair.execution",
    "metadata": "tenantfair.current.run_metadata",
    "current_metadata": "tenantfair.current.run_metadata",
    "process_kind": "tenantfair.utils.process_kinds",
    "InvalidTask": "tenantfair.compat",
}


def __getattr__(name: str) -> object:
    if name not in _LAZY:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_LAZY[name]), name)
