"""Cancels or retries all runs that match some filters."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import fields
from datetime import datetime, timedelta

from tenantfair import audit, databases
from tenantfair.compat import AnyTask, Task
from tenantfair.core import values
from tenantfair.runs import _moved, _selection
from tenantfair.runs._transitions import CANCEL, RETRY, Transition
from tenantfair.runs.batches import BulkResult, Progress, change_all
from tenantfair.runs.new import run_defaults
from tenantfair.runs.views import State
from tenantfair.tenants import TenantKey, Tenantless


def cancel_many(
    *,
    tenant_id: TenantKey | Tenantless | None = None,
    task: AnyTask | str | None = None,
    state: State | Iterable[State] | None = None,
    queue: str | None = None,
    before: datetime | timedelta | None = None,
    dry_run: bool = False,
    progress: Progress | None = None,
    actor: str | None = None,
    using: str | None = None,
) -> BulkResult:
    """Cancel the unfinished runs that match all the given filters, as `cancel()` does.

    None means no filter, and at least one filter is required. `before` is a time of enqueuing, or an age.
    Only the runs that match at the start are changed. Each batch is a transaction of its own, unless the
    caller has one open. `progress` gets the result so far at the start and after each batch.
    """
    filters = {"tenant_id": tenant_id, "task": task, "state": state, "queue": queue, "before": before}
    return _change_matching(CANCEL, filters, dry_run, progress, actor, using)


def retry_many(
    *,
    tenant_id: TenantKey | Tenantless | None = None,
    task: AnyTask | str | None = None,
    state: State | Iterable[State] | None = None,
    queue: str | None = None,
    before: datetime | timedelta | None = None,
    dry_run: bool = False,
    progress: Progress | None = None,
    actor: str | None = None,
    using: str | None = None,
) -> BulkResult:
    """Queue the failed and poisoned runs that match all the given filters again, as `retry()` does.

    The arguments are those of `cancel_many()`. A failed run is skipped while an unfinished run has its unique
    key. Of several failed runs with one key, the oldest is retried.
    """
    filters = {"tenant_id": tenant_id, "task": task, "state": state, "queue": queue, "before": before}
    return _change_matching(RETRY, filters, dry_run, progress, actor, using)


def _change_matching(
    transition: Transition,
    filters: Mapping[str, object],
    dry_run: bool,
    progress: Progress | None,
    actor: str | None,
    using: str | None,
) -> BulkResult:
    chosen = _selection.select(transition, **filters)
    values.callback(progress, what="progress")
    if using is None and isinstance(task := filters["task"], Task):
        using = run_defaults(task).database
    if chosen.scope_key is None or using:
        aliases = list(databases.aliases(using))
    else:
        aliases = _moved.databases_with_runs(chosen.scope_key)
    so_far: dict[str, BulkResult] = {}

    def change_on(alias: str) -> None:
        def note(result: BulkResult) -> None:
            so_far[alias] = result
            if progress is not None:
                progress(_total(so_far.values()))

        runs, described = chosen.on(databases.get(alias).alias)
        so_far[alias] = change_all(
            transition, runs, scope_key=chosen.scope_key, filters=described, dry_run=dry_run, progress=note
        )

    with audit.acting_as_given(actor):
        databases.on_these(change_on, aliases)
    return _total(so_far.values())


def _total(results: Collection[BulkResult]) -> BulkResult:
    names = (field.name for field in fields(BulkResult))
    return BulkResult(**{name: sum(getattr(result, name) for result in results) for name in names})
