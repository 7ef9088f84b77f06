"""Cancels or retries many runs, in committed batches.

The ids are read once, at the start, so an action ends however many runs arrive or fail again meanwhile. Each
batch locks those of its runs that still match, and never waits for a run's lock.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final, NamedTuple
from uuid import UUID

from django.db import IntegrityError, OperationalError, transaction
from django.db.models import QuerySet
from django.db.models.functions import Now

from tenantfair import audit, databases
from tenantfair.compat import AnyTask, Task
from tenantfair.conf import get_settings
from tenantfair.core import values
from tenantfair.core.task_options import UniqueKey
from tenantfair.core.task_paths import present_path
from tenantfair.core.values import stored_key
from tenantfair.db import Database, plans, wakeups
from tenantfair.exceptions import InvalidTenant
from tenantfair.models import AuditEntry, Run
from tenantfair.models.batches import BATCHES_PER_COMMIT
from tenantfair.run_ids import new_run_id
from tenantfair.runs.actions import selection, single
from tenantfair.runs.batches import marking
from tenantfair.runs.enqueuing import replacing, unique_keys
from tenantfair.runs.new import run_defaults
from tenantfair.runs.notifying import announcing
from tenantfair.runs.states import CANCEL, RETRY, State, Transition, Word, ids_in_states, in_states
from tenantfair.runs.successors import serial_keys
from tenantfair.tenants import ALL_TENANTS, AllTenants, TenantKey, Tenantless

BATCH_SIZE: Final = 1_000
# The pauses, in seconds, before each further try of the runs that were locked.
PAUSES: Final = (0.02, 0.1, 0.4)
_MOST_ROUNDS: Final = 100
# Staff who are limited to one tenant read its entries, and any other filter might name another tenant.
_FILTERS_FOR_TENANTS: Final = ("task", "state", "queue", "before")


@dataclass(frozen=True, kw_only=True, slots=True)
class BulkResult:
    """How many runs matched at the start, were changed, stayed locked, or had their unique key taken.

    Any other matched run had stopped matching when its turn came, or is not retried because its batch is
    cancelled. A dry run counts what it would change.
    """

    matched: int = 0
    changed: int = 0
    locked: int = 0
    key_taken: int = 0


@dataclass(frozen=True, kw_only=True, slots=True)
class PartialResult(BulkResult):
    """The result of a call that stopped at its limit. Pass `last_id` as `after` to continue."""

    last_id: int


Progress = Callable[[BulkResult], object]
# Called inside each batch's transaction, with the totals of the action and of that batch's tenants.
Record = Callable[[BulkResult, Counter[str]], None]


def cancel_many(
    *,
    tenant_id: TenantKey | Tenantless | AllTenants | None = None,
    task: AnyTask | str | None = None,
    state: State | Word | Iterable[State | Word] | None = None,
    queue: str | None = None,
    before: datetime | timedelta | str | None = None,
    serial_key: UniqueKey | None = None,
    unique_key: UniqueKey | None = None,
    dry_run: bool = False,
    progress: Progress | None = None,
    actor: str | None = None,
    using: str | None = None,
) -> BulkResult:
    """Cancel the unfinished runs that match all the given filters, as `cancel()` does.

    None means no filter, and at least one filter is required. `before` is a time of enqueuing, or an age.
    `task` also selects the runs under each former path that still imports the task.
    Only the runs that match at the start are changed, and those that take over their `unique_key`. Each batch
    is a transaction of its own, unless the caller has one open. `progress` gets the result so far at the
    start and after each batch.

    In a project with tenants, it raises `InvalidTenant` unless `tenant_id` is a tenant, `TENANTLESS` or
    `ALL_TENANTS`, or `task` is bound to a tenant. `ALL_TENANTS` needs another filter beside it.

    With `tenant_id` as the only filter, the tenant's open batches of runs are cancelled first, so that no
    stage and no `on_failure` run follows. The runs of `on_end` tasks are spared, unless `task` names them.
    """
    filters = {"tenant_id": tenant_id, "task": task, "state": state, "queue": queue, "before": before}
    keys = {"serial_key": serial_key, "unique_key": unique_key}
    return _change_matching(CANCEL, {**filters, **keys}, dry_run, progress, actor, using)


def retry_many(
    *,
    tenant_id: TenantKey | Tenantless | AllTenants | None = None,
    task: AnyTask | str | None = None,
    state: State | Word | Iterable[State | Word] | None = None,
    queue: str | None = None,
    before: datetime | timedelta | str | None = None,
    serial_key: UniqueKey | None = None,
    unique_key: UniqueKey | None = None,
    dry_run: bool = False,
    progress: Progress | None = None,
    actor: str | None = None,
    using: str | None = None,
) -> BulkResult:
    """Queue the failed and poisoned runs that match all the given filters again, as `retry()` does.

    The arguments are those of `cancel_many()`. A failed run is skipped while an unfinished run has its unique
    key. Of several failed runs with one key, the oldest is retried. Runs of a cancelled batch are skipped.
    With `state="retrying"` it does the same to runs that await their next attempt.
    """
    filters = {"tenant_id": tenant_id, "task": task, "state": state, "queue": queue, "before": before}
    keys = {"serial_key": serial_key, "unique_key": unique_key}
    return _change_matching(RETRY, {**filters, **keys}, dry_run, progress, actor, using)


def _change_matching(
    transition: Transition,
    filters: Mapping[str, object],
    dry_run: bool,
    progress: Progress | None,
    actor: str | None,
    using: str | None,
) -> BulkResult:
    tenant_id = filters["tenant_id"]
    if tenant_id is None and getattr(filters["task"], "tenant", None) is None and get_settings().has_tenants:
        raise InvalidTenant("pass tenant_id: a tenant's id, runs.TENANTLESS or runs.ALL_TENANTS")
    if tenant_id is ALL_TENANTS:
        filters = {**filters, "tenant_id": None}
    chosen = selection.select(transition, **filters)
    values.callback(progress, what="progress")
    if using is None and isinstance(task := filters["task"], Task):
        using = run_defaults(task).database
    if chosen.scope_key is None or using:
        aliases = list(databases.aliases(using))
    else:
        aliases = selection.databases_with_runs(chosen.scope_key)
    so_far: dict[str, BulkResult] = {}

    def change_on(alias: str) -> None:
        def note(result: BulkResult) -> None:
            so_far[alias] = result
            if progress is not None:
                progress(_total(so_far.values()))

        database = databases.get(alias)
        runs, described = chosen.on(database)
        ends_batches = transition is CANCEL and not (dry_run or described)
        if ends_batches and not cancel_batches(database, None, scope_key=chosen.scope_key, filters=described):
            note(all_locked(chosen.transition, runs))
            return
        change = partial(change_all, chosen.transition, scope_key=chosen.scope_key, filters=described)
        if transition is not CANCEL or dry_run or "unique_key" not in described:
            so_far[alias] = change(runs, dry_run=dry_run, progress=note)
            return

        def repeat(run_id: UUID) -> None:
            with audit.acting_as_given(actor):
                change(runs.filter(run_id=run_id))

        so_far[alias] = _cancel_by_key(change, runs, note)
        key = stored_key(filters["unique_key"], "unique_key")
        path = present_path(described["task"]) if "task" in described else None
        replacing.note_cancel(database, (key, chosen.scope_key, path), repeat)

    with audit.acting_as_given(actor):
        databases.on_these(change_on, aliases)
    return _total(so_far.values())


def _cancel_by_key(change: Callable[..., BulkResult], runs: QuerySet[Run], progress: Progress) -> BulkResult:
    """Cancel the runs with a unique key. A transaction that ends one first may have replaced it."""
    results = [change(runs, progress=progress)]
    if results[-1].locked and replacing.wait_for(runs.filter(in_states(CANCEL.states))):
        results.append(change(runs))
    while results[-1].changed + results[-1].locked < results[-1].matched and len(results) < _MOST_ROUNDS:
        results.append(change(runs))
    changed, locked = _total(results).changed, results[-1].locked
    return BulkResult(matched=changed + locked, changed=changed, locked=locked)


def cancel_batches(
    database: Database,
    batch_ids: Collection[UUID] | None,
    *,
    scope_key: str | None,
    filters: Mapping[str, Any],
) -> bool:
    """Cancel the given open batches, or else all of the tenant's. Return False if the count stays locked.

    Call it before cancelling all runs of a tenant or a batch, or their end inserts what follows them.
    `scope_key` and `filters` are those of `change_all()`.
    """
    marked = marking.mark_cancelled(database, scope_key, batch_ids)
    if marked is None:
        return False
    actor, swept = audit.current_actor(), batch_ids or marked

    def cancel_latecomers() -> None:
        runs = Run.objects.using(database.alias).filter(batch_id__in=swept)
        if ids_in_states(runs, CANCEL.states):
            # The commit itself can have opened a batch again, by inserting a stage that was refused before.
            marking.mark_cancelled(database, scope_key, swept)
            with audit.acting_as_given(actor):
                change_all(CANCEL, runs, scope_key=scope_key, filters=filters)

    if swept and database.connection.in_atomic_block:
        # Until the caller commits the mark, other commits can still add runs.
        transaction.on_commit(cancel_latecomers, using=database.alias, robust=True)
    return True


def all_locked(transition: Transition, runs: QuerySet[Run]) -> BulkResult:
    """Return the result of an action that could not begin, because its tenant's count stayed locked."""
    matched = len(ids_in_states(runs, transition.states))
    return BulkResult(matched=matched, locked=matched)


def _total(results: Collection[BulkResult]) -> BulkResult:
    names = (field.name for field in fields(BulkResult))
    return BulkResult(**{name: sum(getattr(result, name) for result in results) for name in names})


def change_all(
    transition: Transition,
    runs: QuerySet[Run],
    *,
    scope_key: str | None = None,
    filters: Mapping[str, Any] | None = None,
    limit: int | None = None,
    after: int = 0,
    dry_run: bool = False,
    progress: Progress | None = None,
    record: Record | None = None,
) -> BulkResult:
    """Apply `transition` to those of `runs` whose state allows it, in the database of the queryset.

    `scope_key` (if all runs are of one tenant) and `filters` describe the action in its audit entry, which
    names the current actor. With `limit`, it takes that many runs at most, those with the lowest ids above
    `after`, and returns a `PartialResult` if more are left. `record` replaces the audit entry.

    A cancel first takes the runs that wait for serial keys, from the back, so that no key passes to one.
    """
    # select_for_update() makes the routers choose the database for writes, not a replica.
    database = databases.get(runs.select_for_update().db)
    runs = runs.using(database.alias)
    ids = [pk for pk in ids_in_states(runs, transition.states) if pk > after]
    behind = serial_keys.last_first(runs, ids) if transition.name == CANCEL.name and not dry_run else []
    chosen = list(dict.fromkeys([*behind, *ids]))[:limit]
    behind, others = chosen[: len(behind)], chosen[len(behind) :]
    action = _Action(transition, database, runs, len(chosen), progress)
    if dry_run:
        action.rehearse(chosen)
    elif record is not None:
        action.perform([behind, others], record)
    else:
        history = History(database, f"{transition.name}_many", scope_key, filters or {}, action.result)
        action.announces = transition.name == CANCEL.name
        action.perform([behind, others], history.write)
    if len(ids) > len(chosen):
        return PartialResult(**asdict(action.result), last_id=max(others, default=after))
    return action.result


class _Row(NamedTuple):
    pk: int
    scope_key: str
    task_path: str
    unique_key: str | None
    status: str
    batch_id: UUID | None
    run_id: UUID
    backend: str

    @property
    def needed_key(self) -> unique_keys.Key | None:
        """The unique key that must be free for this run to be retried. A poisoned run still has its own."""
        if self.unique_key is None or self.status != Run.Status.FAILED:
            return None
        return unique_keys.Key(self.unique_key, self.scope_key, self.task_path)


class _Action:
    """One bulk action in progress. Its counts are those of the batches that have committed."""

    def __init__(
        self,
        transition: Transition,
        database: Database,
        runs: QuerySet[Run],
        matched: int,
        progress: Progress | None,
    ) -> None:
        self.transition = transition
        self.database = database
        self.runs = plans.without_indexes(runs.filter(in_states(transition.states)).order_by())
        self.progress = progress
        self.result = BulkResult(matched=matched)
        self.tenants: Counter[str] = Counter()
        # Whether frameworks are told. The removal of a tenant tells none, because callbacks would add runs.
        self.announces = False

    def rehearse(self, ids: Sequence[int]) -> None:
        """Count what `perform()` would do, without a lock or a write."""
        changed, key_taken = len(ids), 0
        if self.transition.name == RETRY.name:
            taken: set[unique_keys.Key] = set()
            for start in range(0, len(ids), BATCH_SIZE):
                rows = self._matching(ids[start : start + BATCH_SIZE])
                allowed = self._allowed(rows)
                free = self._with_free_keys(allowed, taken)
                changed -= len(rows) - len(free)
                key_taken += len(allowed) - len(free)
        self.result = replace(self.result, changed=changed, key_taken=key_taken)
        self._report()

    def perform(self, groups: Iterable[Sequence[int]], record: Record) -> None:
        """Change one group of runs after the other."""
        self._report()
        for ids in groups:
            self._change(ids, record)

    def _change(self, ids: Sequence[int], record: Record) -> None:
        """Change the runs in their order, and try those that were locked a few more times."""
        for pause in (*PAUSES, None):
            locked: set[int] = set()
            for start in range(0, len(ids), BATCH_SIZE):
                for part in self._parts(ids[start : start + BATCH_SIZE]):
                    locked.update(self._try(part, record))
                self._report()
            ids = [pk for pk in ids if pk in locked]
            if not ids or pause is None:
                break
            time.sleep(pause)
        if ids:
            self.result = replace(self.result, locked=self.result.locked + len(ids))
            record(self.result, Counter())
            self._report()

    def _report(self) -> None:
        if self.progress is not None:
            self.progress(self.result)

    def _parts(self, ids: Sequence[int]) -> Iterator[Sequence[int]]:
        """Split `ids`, so that a commit that can insert stages has a few batches of one tenant only."""
        can_end_batches = self.transition.name == CANCEL.name and self.database.value("has_batches")
        rows = self._matching(ids) if can_end_batches else []
        cancelled = marking.cancelled_among(self.database, [row.batch_id for row in rows])
        members: dict[str, dict[UUID, list[int]]] = defaultdict(lambda: defaultdict(list))
        others = set(ids)
        for row in rows:
            if row.batch_id is not None and row.batch_id not in cancelled:
                members[row.scope_key][row.batch_id].append(row.pk)
                others.remove(row.pk)
        if others:
            yield sorted(others)
        for of_tenant in members.values():
            batches = list(of_tenant.values())
            for start in range(0, len(batches), BATCHES_PER_COMMIT):
                yield [pk for batch in batches[start : start + BATCHES_PER_COMMIT] for pk in batch]

    def _try(self, ids: Sequence[int], record: Record) -> list[int]:
        """Change one batch, and return the ids that must be tried again."""
        try:
            return self._commit(ids, record)
        except IntegrityError as error:
            if not unique_keys.is_violation(error):
                raise
        except OperationalError as error:
            if not self.database.is_contention(error):
                raise
        # Another transaction holds a tenant's count or has just taken a unique key. Split the batch, so that
        # other tenants and runs without a key can proceed.
        rows = self._matching(ids)
        kinds = sorted({(row.scope_key, row.needed_key is None) for row in rows})
        if len(kinds) <= 1:
            return [row.pk for row in rows]
        middle = kinds[len(kinds) // 2]
        first = {row.pk for row in rows if (row.scope_key, row.needed_key is None) < middle}
        second = [row.pk for row in rows if row.pk not in first]
        return self._try(sorted(first), record) + self._try(second, record)

    def _commit(self, ids: Sequence[int], record: Record) -> list[int]:
        alias = self.database.alias
        with self.database.short_transaction():
            rows = self._matching(ids, lock=True)
            skipped = self._matching(sorted(set(ids).difference(row.pk for row in rows)))
            rows = self._allowed(rows)
            free = self._with_free_keys(rows, set())
            if free:
                with plans.index_scans_only(alias):
                    batch = Run.objects.using(alias).filter(plans.pk_in(row.pk for row in free))
                    batch.update(**self.transition.columns, updated_at=Now())
                wakeups.request(alias)
                if self.announces:
                    single.announce_cancelled({row.pk: row.task_path for row in free}, alias)
                    announcing.cancelled([(row.run_id, row.scope_key, row.backend) for row in free], alias)
            result = replace(
                self.result,
                changed=self.result.changed + len(free),
                key_taken=self.result.key_taken + len(rows) - len(free),
            )
            added = Counter(row.scope_key for row in free)
            record(result, Counter({key: self.tenants[key] + added[key] for key in added}))
        self.result = result
        self.tenants.update(added)
        return [row.pk for row in skipped]

    def _matching(self, ids: Sequence[int], *, lock: bool = False) -> list[_Row]:
        """Return the runs that still match, oldest first. With `lock`, return only those that it locked."""
        if not ids:
            return []
        runs = self.runs.filter(plans.pk_in(ids))
        if lock:
            # A run that a move has frozen counts as locked.
            runs = runs.filter(moving_to__isnull=True)
            runs = runs.select_for_update(skip_locked=True, no_key=True, of=("self",))
        with plans.index_scans_only(self.database.alias):
            return sorted(map(_Row._make, set(runs.values_list(*_Row._fields))))

    def _allowed(self, rows: list[_Row]) -> list[_Row]:
        """Return the rows without those that a retry would revive in a cancelled batch."""
        if self.transition.name != RETRY.name:
            return rows
        cancelled = marking.cancelled_among(self.database, [row.batch_id for row in rows])
        return [row for row in rows if row.batch_id not in cancelled]

    def _with_free_keys(self, rows: list[_Row], taken: set[unique_keys.Key]) -> list[_Row]:
        """Return the rows that need no key or can have theirs, and add those keys to `taken`."""
        if self.transition.name != RETRY.name:
            return rows
        needed = {key for row in rows if (key := row.needed_key)}
        taken.update(unique_keys.find_runs(self.database, list(needed)))
        free = []
        for row in rows:
            if key := row.needed_key:
                if key in taken:
                    continue
                taken.add(key)
            free.append(row)
        return free


class History:
    """The audit entry of one action. Its filters are in `before` and its counts in `after`.

    If the action names no tenant, each tenant that it changes also gets an entry with its own count, and with
    the id of the action's entry as `part_of`.
    """

    def __init__(
        self,
        database: Database,
        action: str,
        scope_key: str | None,
        filters: Mapping[str, Any],
        result: BulkResult,
    ) -> None:
        alias, counts = database.alias, asdict(result)
        self._entry = audit.record(action, using=alias, scope_key=scope_key, before=filters, after=counts)
        self._entries = AuditEntry.objects.using(alias)
        self._part_ids: dict[str, UUID] = {}

    def write(self, result: BulkResult, tenants: Counter[str]) -> None:
        """Store the totals of the action and of `tenants`. Call it in the transaction that changes them."""
        entry = self._entry
        self._entries.filter(pk=entry.pk).update(after=asdict(result))
        if entry.scope_key is not None:
            return
        filters = {name: entry.before[name] for name in _FILTERS_FOR_TENANTS if name in entry.before}
        parts = [
            AuditEntry(
                id=self._part_ids.setdefault(scope_key, new_run_id()),
                actor=entry.actor,
                action=entry.action,
                scope_key=scope_key,
                before=filters,
                after={"changed": changed, "part_of": str(entry.pk)},
            )
            for scope_key, changed in tenants.items()
        ]
        self._entries.bulk_create(parts, update_conflicts=True, update_fields=["after"], unique_fields=["id"])
