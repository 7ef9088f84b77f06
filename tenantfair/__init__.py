"""Durable background runs in PostgreSQL with exact per-tenant caps and bounded fair rotation.

Public modules: `backend`, `tenants`, `middleware`, `runs`, `policy`, `execution`, `claim`, `worker`,
`doctor`, `certify`, `metrics`, `signals`, `exceptions`, `testing`, `models`, `admin`. Import them by name
(`from tenantfair import runs`). They are not imported here, because Django imports this package before its
app registry is ready.
"""

__version__ = "0.1.0"
