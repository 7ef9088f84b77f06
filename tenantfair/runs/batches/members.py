"""Validates the runs of a batch, and computes their columns, or their JSON for a later stage."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final
from uuid import UUID

from tenantfair.compat import Task
from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.exceptions import InvalidRun
from tenantfair.runs.new import Columns, NewRun, Preparation, run_defaults
from tenantfair.tenants import TENANTLESS

# The insertion of a stage takes these from the batch.
_OF_THE_BATCH: Final = ("tenant_id", "batch_id", "batch_stage")


@dataclass(frozen=True, slots=True)
class Members:
    """Prepares runs for one batch. `is_chosen` says that the caller has named its database with `using`."""

    batch_id: UUID
    tenant_id: str | None
    database: Database
    is_chosen: bool

    def columns(self, runs: Sequence[NewRun], stage: int | None) -> list[Columns]:
        """Return the rows for `runs`. Raises `InvalidRun`, `InvalidTenant` or `InvalidPayload`."""
        return list(self.each_row(runs, stage))

    def each_row(self, runs: Sequence[NewRun], stage: int | None) -> Iterator[Columns]:
        """Yield the rows of `columns()`, so that the caller can stop before all are encoded."""
        # One for each call, because it keeps every task that it has seen.
        preparation = Preparation()
        # A batch keeps its tenant if TENANT_MODE has changed since its enqueue.
        tenant = self.tenant_id if get_settings().has_tenants else None
        for new in runs:
            row = preparation.columns(as_member(new), otherwise=tenant or TENANTLESS)
            if row.tenant_id != tenant:
                raise InvalidRun("all runs of a batch belong to one tenant")
            if row.unique_key is not None or row.debounce_key is not None:
                raise InvalidRun(
                    f"a run of a batch cannot have a unique key or be debounced, but one of {row.task_path}"
                    " has: another run could take its place, and the batch would not wait for that"
                )
            if row.serial_key is not None:
                raise InvalidRun(f"a run of a batch cannot have a serial_key, but one of {row.task_path} has")
            yield row._replace(tenant_id=self.tenant_id, batch_id=self.batch_id, batch_stage=stage)
        if not self.is_chosen:
            one_of_each_backend = {new.task.backend: new for new in runs}.values()
            if not set(map(backend_database, one_of_each_backend)) <= {None, self.database.alias}:
                raise InvalidRun(
                    "a task's backend names another database than the batch's; name one by using="
                )

    @staticmethod
    def given_ids(runs: Sequence[NewRun], rows: Sequence[Columns]) -> set[UUID]:
        """Return the ids that the caller has chosen."""
        return {row.run_id for new, row in zip(runs, rows, strict=True) if new.run_id is not None}


def as_member(new: object) -> NewRun:
    if not isinstance(new, NewRun):
        raise InvalidRun(f"a run of a batch is a NewRun, not {type(new).__name__}")
    return new


def backend_database(new: NewRun) -> str | None:
    """Return the database that the backend of a run's task names, if any."""
    task = getattr(new, "task", None)
    return run_defaults(task).database if isinstance(task, Task) else None


def stored(row: Columns, *, is_id_given: bool) -> dict[str, Any]:
    """Return a run as tenantfair_insert_stage reads it. Unless given, its id is drawn at the insertion."""
    left_out = _OF_THE_BATCH if is_id_given else (*_OF_THE_BATCH, "run_id")
    columns = row._asdict().items()
    return {name: _as_json(value) for name, value in columns if value is not None and name not in left_out}


def _as_json(value: object) -> object:
    if isinstance(value, timedelta):
        return f"{value.total_seconds():f} seconds"
    return str(value) if isinstance(value, datetime | UUID) else value
