"""Reads runs as `RunView`s."""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from django.db.models import F, QuerySet

from tenantfair import databases
from tenantfair.core import values
from tenantfair.exceptions import RunNotFound
from tenantfair.models import Run
from tenantfair.runs.outcomes import UNSET
from tenantfair.runs.reading.owners import Owner, owned_by
from tenantfair.runs.states import STATE_EXPRESSION, State


@dataclass(frozen=True, kw_only=True, slots=True)
class RunView:
    """A run at one moment. It has no claim token, and its `repr` omits the payloads."""

    run_id: UUID
    tenant_id: str | None
    task_path: str
    state: State
    args: list[Any] = field(repr=False)
    kwargs: dict[str, Any] = field(repr=False)
    saved_state: Any = field(repr=False)
    result: Any = field(repr=False)
    pending_signals: list[Any] = field(repr=False)
    errors: list[dict[str, str]] = field(repr=False)
    queue_name: str
    backend: str
    retry_limit: int
    wake_at: datetime | None
    tenant_admitted_at: datetime | None
    claimed_at: datetime | None
    claimed_by: str | None
    claim_attempts: int
    claim_abandons: int
    failures: int
    checkpoint_seq: int
    poisoned_at: datetime | None
    poison_reason: str | None
    worker_ids: list[str]
    enqueued_at: datetime
    started_at: datetime | None
    last_attempted_at: datetime | None
    finished_at: datetime | None
    updated_at: datetime
    priority: int = 0
    unique_key: str | None = field(default=None, repr=False)
    tick: datetime | None = None
    expires_at: datetime | None = None
    debounce_key: str | None = field(default=None, repr=False)
    batch_id: UUID | None = None
    batch_stage: int | None = None
    serial_key: str | None = field(default=None, repr=False)
    timeout: float | None = None
    metadata: dict[str, Any] = field(default_factory=dict, repr=False)


_STORED: Final = [column.name for column in fields(RunView) if column.name not in {"state", "saved_state"}]


def get(run_id: UUID | str, *, tenant_id: Owner = UNSET, using: str | None = None) -> RunView:
    """Return the run as it is now. Raises `RunNotFound`, or `InvalidRun` if `run_id` is not a UUID."""
    wanted, owned = values.run_id(run_id), owned_by(tenant_id)

    def read(alias: str) -> RunView:
        rows = _columns(
            Run.objects.using(databases.get(alias).alias).filter(owned, run_id=wanted), "moving_to"
        )
        if (row := rows.order_by("pk").first()) is None:
            raise RunNotFound(wanted)
        moving_to = row.pop("moving_to")
        run = _view(row)
        if moving_to is not None:
            raise databases.InTransit(wanted, run)
        return run

    return databases.search(read, using)


def views(queryset: QuerySet[Run]) -> list[RunView]:
    return list(map(_view, _columns(queryset)))


def _view(row: dict[str, Any]) -> RunView:
    return RunView(state=row.pop("derived"), metadata=row.pop("metadata") or {}, **row)


def _columns(queryset: QuerySet[Run], *others: str) -> QuerySet[Any, Any]:
    # The model has a column named state, so the derived state is selected under another name.
    rows: QuerySet[Any, Any] = queryset.values(
        *_STORED, *others, saved_state=F("state"), derived=STATE_EXPRESSION
    )
    return rows
