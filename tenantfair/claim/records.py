"""The records that a claim returns."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, NamedTuple
from uuid import UUID

WorkClass = Literal["admitted_ready", "queued_ready", "expired"]
Preference = Literal["ready", "expired"]

_SECRET = frozenset(
    {"claim_token", "args", "kwargs", "state", "signals", "errors", "followed_end", "progress", "metadata"}
)


class Lease(NamedTuple):
    """A worker's right to execute one run until the lease expires, with the data needed to start it.

    Every write under the lease must match `run_id` and `claim_token`, and a write of the saved state must
    also match `checkpoint_seq`. `attempt` counts the starts since the last outcome, including this one.

    Each field but `database` and `progress` is read from the engine's column of that name. It is a named
    tuple because a claim creates one for each run, and a frozen dataclass takes ten times as long to create.
    """

    run_id: UUID
    claim_token: UUID
    claimed_at: datetime
    attempt: int
    checkpoint_seq: int
    tenant_id: str | None
    task_path: str
    args: list[Any]
    kwargs: dict[str, Any]
    state: Any
    signals: list[Any]
    failures: int
    retry_limit: int
    abandons: int
    queue_name: str
    backend: str
    enqueued_at: datetime
    started_at: datetime
    errors: list[Any]
    worker_ids: list[str]
    work_class: WorkClass
    eligible_at: datetime
    priority: int = 0
    trace_context: str | None = None
    # The alias of the claim, if there are several databases. During a move it may differ from the tenant's.
    database: str | None = None
    tick: datetime | None = None
    # The JSON text of the tenant's marks, which `runs.attempts.isolating` reads. Few tenants have any.
    isolation: str | None = None
    # Whether the run's first claim came after its expiry. Then its task must not be called.
    is_late: bool = False
    batch_id: UUID | None = None
    # None unless the run has a serial key.
    key_held_since: datetime | None = None
    # Whether the run's last wait has timed out: a claim came after its end, and before any signal.
    has_waited_out: bool = False
    # The JSON text of the attempt's progress, which a checkpoint or an outcome is to store.
    progress: str | None = None
    # In a run of an `on_end` task, the JSON text of the end which it follows.
    followed_end: str | None = None
    # The time limit of its call, which replaces that of the task.
    timeout: float | None = None
    # JSON text, or None if the run has no metadata.
    metadata: str | None = None

    @property
    def lacks_payloads(self) -> bool:
        """Whether the payloads were too large for a worker's claim to read. They are None then."""
        return self.worker_ids is None

    @property
    def waited(self) -> float:
        """Seconds from when the run was due, enqueued and had its serial key, until this claim."""
        since = max(self.eligible_at, self.key_held_since or self.enqueued_at)
        # Timestamps, because subtracting local times would count a change of the clocks.
        return max(0.0, self.claimed_at.timestamp() - since.timestamp())

    def __repr__(self) -> str:
        """Omit the token and the payloads, which must not reach a log."""
        fields = (f"{name}={value!r}" for name, value in self._asdict().items() if name not in _SECRET)
        return f"Lease({', '.join(fields)})"


@dataclass(frozen=True, kw_only=True, slots=True)
class Poisoned:
    """A run that used up its starts and was set aside instead of being leased."""

    run_id: UUID
    tenant_id: str | None
    task_path: str
    poisoned_at: datetime
    poison_reason: str
    work_class: WorkClass


@dataclass(frozen=True, kw_only=True, slots=True)
class Call:
    """The aggregate result of one claim call: the `call` row of `tenantfair_claim`.

    `before` and `after` are (laps, cursor) pairs; `denials` counts the inspections without a grant by
    disposition. The legacy engine walks no ring and reports zeros.

    `exhausted` says that another call would be granted nothing now. `next_in` is then the seconds from the
    call's start until a scheduled run is due or a token arrives, if one will. `needs_threads` says that a
    claim with `ahead` has stopped at a limited queue. With such queues, `before` and `after` are sums of
    several cursors.
    """

    demand: int
    inspections: int = 0
    outcomes: int = 0
    denials: Mapping[str, int] = field(default_factory=Counter)
    before: tuple[int, int] = (0, 0)
    after: tuple[int, int] = (0, 0)
    exhausted: bool = False
    next_in: float | None = None
    needs_threads: bool = False

    @property
    def was_blocked(self) -> bool:
        """Whether the call granted nothing and met another session's locks, as the next call may too.

        Any other visit without a grant parks its tenant, so the next call gets further.
        """
        return not self.outcomes and any(map(self.denials.get, ("partition_lock_skip", "lock_miss", "stale")))


@dataclass(frozen=True, kw_only=True, slots=True)
class ClaimBatch:
    """The outcomes of one claim call in the order they were granted.

    `earlier` lists the preceding calls of a `claim_due(until=...)`, which granted nothing.
    `set_aside` are leases that the claim took back at once, because their tasks are paused.
    """

    leases: Sequence[Lease]
    poisoned: Sequence[Poisoned]
    call: Call
    earlier: Sequence[Call] = ()
    set_aside: Sequence[Lease] = ()


class Plan(NamedTuple):
    """One statement and its parameters."""

    sql: str
    params: Mapping[str, Any]


class Answer(NamedTuple):
    """The column names and the rows of a claim statement. JSON values are still text."""

    columns: Sequence[str]
    rows: Sequence[tuple[Any, ...]]
