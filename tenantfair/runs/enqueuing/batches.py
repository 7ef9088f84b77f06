"""Creates a batch with its first members, inside the caller's transaction if there is one."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import Any, Final
from uuid import UUID

from django.db import IntegrityError
from django.db.models.functions import Now

from tenantfair import databases
from tenantfair.conf import get_settings
from tenantfair.core import payloads
from tenantfair.db import sqlstates
from tenantfair.exceptions import BacklogFull, DatabasesUnavailable, InvalidPayload, InvalidRun, RunExists
from tenantfair.models import Batch
from tenantfair.policy import placement
from tenantfair.run_ids import new_run_id
from tenantfair.runs.batches.members import Members, as_member, backend_database, stored
from tenantfair.runs.batches.reading import valid_id
from tenantfair.runs.enqueuing.creating import insert_members
from tenantfair.runs.new import NewRun, Preparation
from tenantfair.tenants import TENANTLESS_SCOPE, TenantKey, Tenantless

# How many members are in memory at once.
_CHUNK_ROWS: Final = 1_000
# A worker inserts a stage in the commit that also stores other tenants' outcomes.
MOST_LATER_RUNS: Final = 5_000
_ADVICE: Final = "; let a member add a large stage with enqueue_many(batch_id=)"


def enqueue_batch(
    members: Iterable[NewRun],
    *,
    then: Iterable[NewRun | Iterable[NewRun]] = (),
    on_failure: NewRun | None = None,
    allow_failures: bool = False,
    tenant_id: TenantKey | Tenantless | None = None,
    batch_id: UUID | str | None = None,
    using: str | None = None,
) -> UUID:
    """Create a batch with all of `members`, or nothing, and return its id. `members` may be a generator.

    `then` lists the later stages, each one run or several. The commit that ends a stage's last member inserts
    the next stage. If a member has failed or was cancelled, it inserts `on_failure` instead, unless
    `allow_failures` is set. A stage without runs is passed over.

    All runs belong to `tenant_id`, else to the tenant that the first names, else to the current one.
    Raises what `enqueue_many()` does, `InvalidRun` for a run of another tenant or with a unique key, and
    `RunExists` if `batch_id` is taken.
    """
    if not isinstance(allow_failures, bool):
        raise InvalidRun(f"allow_failures is True or False, not {type(allow_failures).__name__}")
    wanted = new_run_id() if batch_id is None else valid_id(batch_id)
    reports = [] if on_failure is None else [on_failure]
    chunks = _chunks(_runs(members, "members"))
    first = next(chunks, [])
    stages = _read_stages(then, has_members=bool(first))
    stage, first = _first_runs(first, stages)
    batch = _members_of(wanted, next(chain(first, reports), None), tenant_id, using)
    later = _Later.prepare(batch, stages[stage:], reports)
    database = batch.database
    with database.read_committed():
        _insert_batch(
            batch,
            stage=stage,
            stages=[[]] * stage + later.stages,
            on_failure=later.on_failure or None,
            allow_failures=allow_failures,
            finished_at=None if first else Now(),
        )
        try:
            for runs in chain([first], chunks):
                rows = batch.columns(runs, stage)
                insert_members(database, rows, batch.given_ids(runs, rows))
        except BacklogFull:
            # A caller that repeats the call must learn that its batch exists, also if that has moved.
            if batch_id is not None:
                _require_unused(batch, [])
            raise
        if batch_id is not None or later.given_ids:
            _require_unused(batch, later.given_ids)
    return wanted


def _runs(given: Iterable[Any], what: str) -> Iterator[Any]:
    if not isinstance(given, Iterable) or isinstance(given, str | bytes | Mapping):
        raise InvalidRun(f"{what} is a list or another iterable, not {type(given).__name__}")
    return iter(given)


def _chunks(runs: Iterator[NewRun]) -> Iterator[list[NewRun]]:
    while chunk := list(islice(runs, _CHUNK_ROWS)):
        yield chunk


def _read_stages(then: Iterable[NewRun | Iterable[NewRun]], *, has_members: bool) -> list[list[NewRun]]:
    """Return the stages of `then`. Raises `InvalidPayload` as soon as there are too many runs or stages."""
    stages: list[list[NewRun]] = []
    room, most_stages = MOST_LATER_RUNS, MOST_LATER_RUNS + (not has_members)
    for stage in _runs(then, "then"):
        given = [stage] if isinstance(stage, NewRun) else _runs(stage, "a stage")
        if has_members:
            runs = list(islice(given, room + 1))
            room -= len(runs)
        else:  # these are inserted at once, as members are
            runs = list(given)
            has_members = bool(runs)
        stages.append(runs)
        if room < 0:
            raise InvalidPayload(f"then has more than {MOST_LATER_RUNS:,} runs{_ADVICE}")
        if len(stages) > most_stages:
            raise InvalidPayload(f"then has more than {MOST_LATER_RUNS:,} stages")
    return stages


def _first_runs(members: list[NewRun], stages: list[list[NewRun]]) -> tuple[int, list[NewRun]]:
    """Return the number and the runs of the first stage that has any; or the last number and no runs."""
    return next(((stage, runs) for stage, runs in enumerate([members, *stages]) if runs), (len(stages), []))


def _members_of(
    batch_id: UUID, first: NewRun | None, tenant_id: TenantKey | Tenantless | None, using: str | None
) -> Members:
    """Choose the batch's tenant and database, by its first run if it has one."""
    preparation = Preparation()
    if tenant_id is None and first is not None:
        tenant = preparation.columns(as_member(first)).tenant_id
    else:
        tenant = preparation.tenant(tenant_id)
    database = databases.of_tenant(tenant, using or (backend_database(first) if first else None))
    return Members(batch_id, tenant, database, is_chosen=using is not None)


@dataclass(frozen=True, slots=True)
class _Later:
    """The runs that are not inserted yet, as the batch's row stores them."""

    stages: list[list[dict[str, Any]]]
    on_failure: list[dict[str, Any]]
    given_ids: list[UUID]

    @classmethod
    def prepare(cls, batch: Members, stages: Sequence[list[NewRun]], reports: list[NewRun]) -> _Later:
        """Validate the runs. Raises `InvalidPayload` unless they fit `MAX_PAYLOAD_BYTES` together."""
        what_has, limit = "then and on_failure have", get_settings().max_payload_bytes
        everything: list[list[dict[str, Any]]] = []
        argument_bytes = 0
        for runs in (*stages, reports):
            everything.append([])
            for new, row in zip(runs, batch.each_row(runs, None), strict=True):
                argument_bytes += len(row.args) + len(row.kwargs)
                if argument_bytes > limit:
                    raise payloads.too_large(what_has, limit, advice=_ADVICE)
                everything[-1].append(stored(row, is_id_given=new.run_id is not None))
        *then, on_failure = everything
        size = payloads.size_of(json.dumps(everything, ensure_ascii=False, separators=(",", ":")))
        if (then or on_failure) and size > limit:
            raise payloads.too_large(what_has, limit, size, _ADVICE)
        given = Counter(UUID(run["run_id"]) for run in chain(*everything) if "run_id" in run)
        if len(given) < given.total():
            raise RunExists(given.most_common(1)[0][0])
        return cls(then, on_failure, list(given))


def _insert_batch(batch: Members, **columns: Any) -> None:
    try:
        Batch.objects.using(batch.database.alias).create(
            batch_id=batch.batch_id,
            scope_key=batch.tenant_id or TENANTLESS_SCOPE,
            notifies=get_settings().listen,
            **columns,
        )
    except IntegrityError as error:
        if sqlstates.sqlstate(error) == sqlstates.UNIQUE_VIOLATION:
            raise RunExists(batch.batch_id) from None
        raise


def _require_unused(batch: Members, run_ids: list[UUID]) -> None:
    """Raise `RunExists` if the batch's id or one of `run_ids` is used on a database of the tenant."""
    scope_key, here = batch.tenant_id or TENANTLESS_SCOPE, batch.database.alias
    records = placement.Records([scope_key])
    for alias in records.linked(scope_key, here):
        if alias in records.silent:
            raise DatabasesUnavailable([alias], [])
        if used := databases.get(alias).value("used_run_id", {"run_ids": [batch.batch_id, *run_ids]}):
            raise RunExists(used)
        if alias != here and Batch.objects.using(alias).filter(pk=batch.batch_id).exists():
            raise RunExists(batch.batch_id)
