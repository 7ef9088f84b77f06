"""The modules and log events that the manual must describe."""

import re
from pathlib import Path

import tenantfair

MODULES = [
    f"tenantfair.{name}"
    for name in (
        *("backend", "tenants", "middleware", "execution", "signals", "exceptions", "testing"),
        *("immediate", "runs", "policy", "models", "worker", "claim"),
        *("admin", "audit", "leases", "moving", "doctor", "certify"),
        *("metrics", "monitoring", "monitoring.prometheus", "contrib.django_tenants", "contrib.sentry"),
        "frameworks",
    )
]
_LOG_EVENT = re.compile(
    r'(?:"event": |_extra\(|_warn\(|\babout\(|logging\.[A-Z]+,\s+|log\.log\(\s*[\w.]+,\s*'
    r'|log(?:\([\w.]+\))?\.[a-z]+\(\s*)"(\w+)"'
)


def log_events():
    """Return the events that the package's source logs."""
    source = "".join(path.read_text() for path in Path(tenantfair.__file__).parent.rglob("*.py"))
    return set(_LOG_EVENT.findall(source))
