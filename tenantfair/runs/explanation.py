"""The answer to "why does it wait?"."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Literal
from uuid import UUID

from tenantfair.runs import _sentences
from tenantfair.runs.reasons import Reason


@dataclass(frozen=True, kw_only=True, slots=True)
class Explanation:
    """Why a run, or a tenant's longest-waiting run, does not start. A number that does not apply is None."""

    reason: Reason
    subject: Literal["run", "tenant"]
    tenant_id: str | None
    # These three are None only for a tenant without unfinished runs.
    run_id: UUID | None = None
    queue: str | None = None
    status: str | None = None
    # When the run is or was due, or when its lease expired.
    due_at: datetime | None = None
    lease_expired: bool = False
    will_be_poisoned: bool = False
    is_legacy: bool = False
    # Whose pause, cap or rate holds the run back.
    limited_by: Literal["tenant", "parent", "queue", "domain", "move"] | None = None
    parent: str | None = None
    # The database that the tenant has left this one for, or that it is arriving from.
    moved_to: str | None = None
    moving_from: str | None = None
    # The slots in use under the cap. `idle_slots` of them belong to runs that wait to start again.
    running: int | None = None
    idle_slots: int | None = None
    cap: int | None = None
    next_token_at: datetime | None = None
    # The tenant's own runs that come first.
    ahead: int | None = None
    ahead_is_exact: bool = True
    # The most runs of other tenants that start before the tenant's next start.
    max_other_starts: int | None = None
    # The workers that serve the queue of a due run, and their threads.
    workers: int | None = None
    threads: int | None = None

    @property
    def sentence(self) -> str:
        """The reason and its numbers, in the active language."""
        return _sentences.sentence(self)

    @property
    def advice(self) -> str:
        """What would help, in the active language; empty if nothing needs to be done."""
        return _sentences.advice(self)

    def __str__(self) -> str:
        return f"{self.sentence} {self.advice}".rstrip()
