"""Durable background runs in PostgreSQL with exact per-tenant caps and bounded fair rotation.

The public modules:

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

__version__ = "0.4.0"
