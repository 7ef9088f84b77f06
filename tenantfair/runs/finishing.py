"""Stores the outcomes of claimed runs in batches. Each row is fenced by its own claim token."""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Final, NamedTuple
from uuid import UUID

from django.db import DatabaseError, DataError, Error

from tenantfair.claim.base import Lease
from tenantfair.core import errors, payloads, values
from tenantfair.db import prepared, sqlstates, wakeups
from tenantfair.exceptions import InvalidPayload
from tenantfair.models import Policy, Run
from tenantfair.runs import _statements
from tenantfair.runs.log_facts import about
from tenantfair.runs.outcomes import (
    UNSET,
    Abandoned,
    Completed,
    Failed,
    Outcome,
    Released,
    Retry,
    Snoozed,
    Waiting,
    Yielded,
    abandon_backoff,
    retry_backoff,
)
from tenantfair.runs.running import by_database
from tenantfair.sql import load
from tenantfair.telemetry.failures import report_failure
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.runs")


def withheld(outcomes: Iterable[Outcome], alias: str) -> frozenset[UUID]:
    """Return the runs whose release must not be stored. Their leases expire, and a person then reaps them."""
    begun = {
        each.lease.claim_token: each.lease
        for each in outcomes
        if isinstance(each, Released) and (each.started or each.interrupted)
    }
    if not begun or not Policy.objects.using(alias).filter(lease_recovery="manual").exists():
        return frozenset()
    held = Run.objects.using(alias).filter(
        run_id__in=[lease.run_id for lease in begun.values()], claim_token__in=begun
    )
    leases = [begun[token] for token in held.values_list("claim_token", flat=True) if token is not None]
    for lease in leases:
        log_safely(
            logger,
            logging.WARNING,
            "Run %s has begun and is not given back, because LEASE_RECOVERY is manual; its lease will expire",
            lease.run_id,
            extra=about("release_withheld", lease),
        )
    return frozenset(lease.run_id for lease in leases)


# What django.tasks shows for a host that could not load the task: an error class that can be imported.
_ABANDONED_AS: Final = "builtins.ImportError"
_PATH_BYTES: Final = 512


class Write(NamedTuple):
    """One row, in the names of the statement's parameters.

    `checkpoint_seq` is the fence where saved state moves, None where it does not.
    """

    run_id: UUID
    claim_token: UUID
    kind: str
    checkpoint_seq: int | None = None
    saved_state: str | None = None
    result: str | None = None
    error: str | None = None
    due_at: datetime | None = None
    delay: timedelta | None = None
    consumed: int = 0

    @property
    def carries_payload(self) -> bool:
        """Whether the row holds values from the task, which the database may refuse."""
        return not self.result is self.error is self.saved_state is None


def write(outcome: Outcome) -> Write:
    """Return the row for `outcome`. What JSON or PostgreSQL cannot hold ends the run failed, saying why."""
    lease = outcome.lease
    try:
        return _exact(outcome)
    except Exception as error:  # InvalidPayload; or whatever a value of the host's raises while it is read
        return _row(lease, "failed", error=_error(errors.error_record(error)))


def _exact(outcome: Outcome) -> Write:
    lease = outcome.lease
    match outcome:
        case Completed(result=result):
            return _row(lease, "completed", result=payloads.encode(result, what="result"))
        case Failed(error=error):
            return _row(lease, "failed", error=_error(error))
        case Retry(error=error, delay=delay):
            backoff = retry_backoff(lease.failures) if delay is None else delay
            return _row(lease, "retry", error=_error(error), delay=backoff)
        case Yielded(consumed=consumed):
            return _row(lease, "yielded", state=outcome.state, consumed=consumed)
        case Snoozed(until=until, delay=delay, consumed=consumed):
            due_at = None if until is None else values.moment(until, what="until")
            return _row(lease, "snoozed", state=outcome.state, consumed=consumed, due_at=due_at, delay=delay)
        case Waiting(consumed=consumed):
            return _row(lease, "waiting", state=outcome.state, consumed=consumed)
        case Released(started=started):
            return _row(lease, "released" if started else "returned")
        case Abandoned(reason=reason):
            record = {"exception_class_path": _ABANDONED_AS, "traceback": reason}
            return _row(lease, "abandoned", error=_error(record), delay=abandon_backoff(lease.abandons))


def _row(
    lease: Lease,
    kind: str,
    *,
    state: object = UNSET,
    result: str | None = None,
    error: str | None = None,
    due_at: datetime | None = None,
    delay: timedelta | None = None,
    consumed: int = 0,
) -> Write:
    saves = state is not UNSET
    return Write(
        run_id=lease.run_id,
        claim_token=lease.claim_token,
        kind=kind,
        checkpoint_seq=lease.checkpoint_seq if saves else None,
        saved_state=payloads.encode(state, what="state") if saves else None,
        result=result,
        error=error,
        due_at=due_at,
        delay=delay,
        consumed=consumed,
    )


def _error(record: Mapping[str, str]) -> str:
    safe = {
        "exception_class_path": errors.safe_error_text(str(record["exception_class_path"]), _PATH_BYTES),
        "traceback": errors.safe_error_text(str(record["traceback"])),
    }
    return json.dumps(safe)


# How long `finish` retries rows that another session has locked, and how often.
_BUSY_SECONDS: Final = 2.0
_BUSY_PAUSE: Final = 0.05


@dataclass(frozen=True, slots=True)
class Settlement:
    """What became of a batch. What is neither accepted nor busy has lost its fence or cannot be stored."""

    accepted: frozenset[UUID]
    # The lease is valid, but another session holds a lock: nothing was written, try again.
    busy: frozenset[UUID]
    # The busy outcomes that met a lock while being written, usually on their tenant's count.
    blocked: frozenset[UUID] = frozenset()


def finish(outcomes: Sequence[Outcome], *, using: str | None = None) -> set[UUID]:
    """Record `outcomes` and return the ids of the runs that accepted theirs; the others had lost their fence.

    One bad value never spoils its neighbours: it ends its own run failed. A run that another session keeps
    locked for more than two seconds counts as not accepted; `settle` tells the two apart.
    """
    deadline = time.monotonic() + _BUSY_SECONDS
    settled = settle(outcomes, using=using)
    accepted = set(settled.accepted)
    while settled.busy and time.monotonic() < deadline:
        time.sleep(_BUSY_PAUSE)
        left = [found for found in outcomes if found.lease.run_id in settled.busy]
        free = [found for found in left if found.lease.run_id not in settled.blocked]
        # One by one, since it is not known which of them the lock is about.
        blocked = [[found] for found in left if found.lease.run_id in settled.blocked]
        settled = _together(
            settle(batch, using=using) for batch in (free, *blocked) if time.monotonic() < deadline
        )
        accepted |= settled.accepted
    return accepted


def settle(outcomes: Sequence[Outcome], *, using: str | None = None) -> Settlement:
    """Record `outcomes` in one statement, each fenced on its own, without waiting for locked rows.

    If another transaction holds a tenant's count, the wait ends after 250 ms and that tenant's outcomes are
    busy. Inside the caller's transaction the counts move at the caller's commit, without that limit.

    It is safe to repeat, because a stored outcome has ended its lease. Of two outcomes for one run the first
    counts. An error of the database as a whole raises `django.db.Error` if nothing is stored there yet;
    otherwise the outcomes that it hit are reported as busy.
    """
    groups = by_database(outcomes, lambda outcome: outcome.lease, using)
    return _together(_settle_outcomes(own, alias) for alias, own in groups.items())


def _settle_outcomes(outcomes: Sequence[Outcome], alias: str) -> Settlement:
    first: dict[UUID, Outcome] = {}
    for outcome in outcomes:
        first.setdefault(outcome.lease.run_id, outcome)
    kept = withheld(first.values(), alias)
    writes = [write(outcome) for run_id, outcome in first.items() if run_id not in kept]
    leases = {run_id: outcome.lease for run_id, outcome in first.items()}
    settled = _settle(alias, writes, leases) if writes else _together([])
    return replace(settled, accepted=settled.accepted | kept) if kept else settled


def _settle(alias: str, batch: Sequence[Write], leases: Mapping[UUID, Lease]) -> Settlement:
    """Store `batch`, and split it if some of its rows block or fail the rest."""
    try:
        return _store(alias, *_statement(batch, bounded=not _statements.in_transaction(alias)))
    except (DatabaseError, UnicodeError) as error:
        if _is_lock(error):
            parts: dict[object, list[Write]] = {}
            for single in batch:
                parts.setdefault(leases[single.run_id].tenant_id, []).append(single)
            if len(parts) == 1:
                return _blocked(batch)
        elif not _is_about_a_run(error):
            raise
        elif len(batch) == 1:
            return _last_resort(alias, batch[0], leases[batch[0].run_id], error)
        else:
            parts = {single.run_id: [single] for single in batch}
    return _settle_parts(alias, list(parts.values()), leases)


def _settle_parts(alias: str, parts: Sequence[Sequence[Write]], leases: Mapping[UUID, Lease]) -> Settlement:
    """Store each part separately, and report what was stored even if another part fails."""
    settled: list[Settlement] = []
    failure: Error | None = None
    for part in parts:
        try:
            settled.append(_settle(alias, part, leases))
        except Error as error:
            failure = error
            settled.append(Settlement(frozenset(), busy=frozenset(single.run_id for single in part)))
    together = _together(settled)
    if failure is not None and not together.accepted:
        raise failure
    return together


def _last_resort(
    alias: str, single: Write, lease: Lease, refusal: DatabaseError | UnicodeError
) -> Settlement:
    """Store constants instead of the refused values; if that is refused too, log it and continue."""
    if single.carries_payload:
        params = {
            "run_id": single.run_id,
            "claim_token": single.claim_token,
            "bounded": not _statements.in_transaction(alias),
        }
        try:
            settled = _store(alias, "fail_run", params)
        except DatabaseError as error:
            if _is_lock(error):
                return _blocked([single])
            if not _is_about_a_run(error):
                raise
            refusal = error
        else:
            is_reported = single.kind == "failed" or (
                single.kind == "retry" and lease.failures >= lease.retry_limit
            )
            if settled.accepted and not is_reported:
                report_failure(
                    logger,
                    "Run %s of %s failed: the database refused its outcome",
                    lease.run_id,
                    lease.task_path,
                    error=_without_values(refusal),
                    extra=about("run_failed", lease),
                    tenant_id=lease.tenant_id,
                )
            return settled
    log_safely(
        logger,
        logging.ERROR,
        "the outcome of a run cannot be stored; its lease will expire",
        extra=about("outcome_refused", lease),
        exc_info=refusal,
    )
    return _together([])


def _without_values(refusal: DatabaseError | UnicodeError) -> InvalidPayload:
    """Return an error that names the refusal by class and SQLSTATE: its message may quote the payload."""
    state = sqlstates.sqlstate(refusal) if isinstance(refusal, DatabaseError) else None
    error = InvalidPayload(f"the outcome was refused with {type(refusal).__name__}, SQLSTATE {state}")
    return error.with_traceback(refusal.__traceback__)


def _store(alias: str, name: str, params: Mapping[str, Any]) -> Settlement:
    found = _statements.retried(alias, lambda: _statements.prepared_rows(alias, load(name), params))
    accepted = frozenset(run_id for run_id, is_accepted, _ in found if is_accepted)
    if any(is_due for _, _, is_due in found):
        wakeups.request(alias)
    return Settlement(accepted, frozenset(run_id for run_id, _, _ in found) - accepted)


def _statement(batch: Sequence[Write], *, bounded: bool) -> tuple[str, Mapping[str, Any]]:
    """Return the name and the parameters of the statement that stores `batch`."""
    if any(single.kind != "completed" for single in batch):
        columns = {name: [getattr(single, name) for single in batch] for name in Write._fields}
        return "finish_runs", {**columns, "bounded": bounded}
    return "complete_runs", {
        "run_id": prepared.uuid_array([single.run_id for single in batch]),
        "claim_token": prepared.uuid_array([single.claim_token for single in batch]),
        "result": prepared.text_array([single.result or "null" for single in batch]),
        "bounded": bounded,
    }


def _blocked(batch: Sequence[Write]) -> Settlement:
    found = frozenset(single.run_id for single in batch)
    return Settlement(frozenset(), busy=found, blocked=found)


def _together(parts: Iterable[Settlement]) -> Settlement:
    found = list(parts)
    return Settlement(
        frozenset().union(*(part.accepted for part in found)),
        frozenset().union(*(part.busy for part in found)),
        frozenset().union(*(part.blocked for part in found)),
    )


def _is_lock(error: DatabaseError | UnicodeError) -> bool:
    return isinstance(error, DatabaseError) and sqlstates.sqlstate(error) == sqlstates.LOCK_NOT_AVAILABLE


def _is_about_a_run(error: DatabaseError | UnicodeError) -> bool:
    """Return whether the outcome of a run was refused: for its values, or by a trigger of the host's."""
    if isinstance(error, UnicodeError):
        return True
    state = sqlstates.sqlstate(error)
    # Without a state, psycopg itself refused a value before the server saw it.
    return isinstance(error, DataError) if state is None else not state.startswith(sqlstates.NOT_ABOUT_A_ROW)
