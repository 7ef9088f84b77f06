"""The validated settings and their defaults."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final, Literal

from django.db import DEFAULT_DB_ALIAS

MAX_CAP = 2_147_483_647
SETTING = "TENANTFAIR"
MOST_PAYLOAD_BYTES = 64 * 1024 * 1024
# The remedy for whatever the FIFO engine refuses.
LEAVE_FIFO: Final = f'set {SETTING}["TENANT_MODE"] = "single", whose ENGINE is "tenant_fair"'
# The remedies for an enqueue that has no tenant to name.
WITHOUT_TENANT: Final = (
    "runs.TENANTLESS asks for a run without one, and a project without tenants sets"
    f' {SETTING}["TENANT_MODE"] = "single"'
)
# The keys whose default is "auto", which is their field's default with one exception each.
AUTOMATIC: Final = frozenset({"KEEP_CONNECTIONS", "DRAIN_TIMEOUT"})
# The keys whose default another task framework can change. See `frameworks.py`.
OF_POOL: Final = frozenset({"POOL", "CONCURRENCY"})

TenantMode = Literal["required", "single", "none"]
# The FIFO engine is "fifo" in the setting. It is stored and reported as "legacy".
EngineName = Literal["tenant_fair", "legacy"]
Share = Literal["starts", "slots"]
Pool = Literal["threads", "processes"]
LeaseRecovery = Literal["automatic", "manual"]
ClaimCommits = Literal["synchronous", "asynchronous"]


@dataclass(frozen=True, kw_only=True, slots=True)
class Settings:
    """The validated contents of `settings.TENANTFAIR`. Durations are seconds and sizes are bytes."""

    tenant_mode: TenantMode = "required"
    engine: EngineName = "tenant_fair"
    default_max_active_runs: int = 100
    claim_commits: ClaimCommits = "synchronous"
    database: str = DEFAULT_DB_ALIAS
    databases: tuple[str, ...] | None = None
    database_for_tenant: str | None = None
    concurrency: int = 20
    pool: Pool = "threads"
    event_loop: bool = False
    event_loop_connections: int | None = None
    event_loop_sync_connections: int | None = 20
    keep_connections: bool = True
    poll_interval: float = 1.0
    lease_seconds: int = 60
    lease_recovery: LeaseRecovery = "automatic"
    heartbeat_interval: float | None = None
    max_attempts: int = 5
    retry_limit: int = 3
    drain_timeout: float = 25.0
    default_timeout: float | None = None
    stop_grace: float = 3.0
    cancel_grace: float = 60.0
    freeze_timeout: float = 60.0
    isolation_period: float = 600.0
    unique_key_timeout: float = 10.0
    max_payload_bytes: int = 16 * 1024 * 1024
    max_payload_depth: int = 64
    listen: bool = True
    listen_database: str | None = None
    log_tenants: bool = False
    metrics_by_task: bool = False
    queue_max_wait: dict[str, float] = field(default_factory=dict, hash=False)
    task_modules: tuple[str, ...] | None = None
    tenant_from_request: str | None = None
    tenant_model: str | None = None
    admin_schemas: tuple[str, ...] | None = None
    share: Share = "slots"
    reserve: int | Literal["small"] = "small"
    reserve_process: bool = True
    default_rate: str | None = None
    default_burst: int | None = None
    default_max_backlog: int | None = None
    queue_caps: dict[str, int] = field(default_factory=dict, hash=False)
    queue_rates: dict[str, dict[str, Any]] = field(default_factory=dict, hash=False)
    queue_limits: dict[str, dict[str, Any]] = field(default_factory=dict, hash=False)
    queue_turns: tuple[str, ...] = ()
    # As configured: `tenantfair.periodic` validates each entry by itself, so that a bad one stops no other.
    periodic: dict[str, Any] = field(default_factory=dict, hash=False)
    retention: dict[str, float] = field(default_factory=dict, hash=False)
    # By name, the options of each enabled framework, which validates them itself. See `frameworks.py`.
    frameworks: dict[str, dict[str, Any]] = field(default_factory=dict, hash=False)
    # The keys whose value is "auto".
    automatic: frozenset[str] = AUTOMATIC
    # Those keys of the pool that the project has left out.
    unset: frozenset[str] = OF_POOL

    @property
    def has_tenants(self) -> bool:
        """Whether runs have tenants. If not, all belong to the tenantless scope, and nothing shows it."""
        return self.tenant_mode == "required"

    @property
    def has_reserve(self) -> bool:
        """Whether workers keep threads for quiet tenants."""
        return self.has_tenants and self.share == "slots"

    @property
    def aliases(self) -> tuple[str, ...]:
        """The aliases that hold tenants, with `database` first."""
        return (self.database, *(alias for alias in self.databases or () if alias != self.database))

    @property
    def heartbeat_seconds(self) -> float:
        """How often a worker renews its leases: a quarter of the lease unless set."""
        return self.heartbeat_interval if self.heartbeat_interval is not None else self.lease_seconds / 4
