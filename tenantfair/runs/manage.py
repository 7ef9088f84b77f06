"""The operations on a run that need no lease: cancel, interrupt, signal and retry.

Each locks the row, waiting 250 ms at most, and returns the run as it is after the change. It works in a short
transaction of its own, or inside the caller's.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

from django.db import IntegrityError, OperationalError, transaction
from django.db.models import JSONField, Value
from django.db.models.functions import Cast, Now

from tenantfair import databases
from tenantfair.conf import get_settings
from tenantfair.core import payloads, values
from tenantfair.db import sqlstates, wakeups
from tenantfair.exceptions import InvalidPayload, RunBusy, RunNotActive, RunNotFound, UniqueKeyTaken
from tenantfair.models import Run
from tenantfair.runs import _statements, unique_keys
from tenantfair.runs.outcomes import MAX_SIGNALS
from tenantfair.runs.reading import RunView, views
from tenantfair.runs.states import CANCEL, QUEUED, RETRY, STATE_EXPRESSION, State

# What a decision answers: the columns to write, or None to leave the run as it is. Times stay in the
# database: without USE_TZ one that comes here and goes back can be an hour off while clocks are put back.
Changes = Mapping[str, Any] | None
Decision = Callable[[Run, State], Changes]

# The pauses, in seconds, before each further search for a run that a move is handing over.
_TRANSIT_PAUSES: Final = (0.05, 0.2)


def cancel(run_id: UUID | str, *, using: str | None = None) -> RunView:
    """Cancel an unfinished run. If a worker holds it, the worker loses its lease.

    A cancelled run stays as it is; a completed or failed one is `RunNotActive`.
    """

    def decide(run: Run, state: State) -> Changes:
        if state == "cancelled":
            return None
        if state not in CANCEL.states:
            raise RunNotActive(run.run_id, state)
        return CANCEL.columns

    return _change(run_id, using, decide)


def interrupt(run_id: UUID | str, *, using: str | None = None) -> RunView:
    """Queue a claimed, scheduled or waiting run, due now. A claim is revoked.

    A run that is already due and unclaimed is unchanged, and keeps any slot. Raises `RunNotActive` for a
    poisoned or finished run.
    """

    def decide(run: Run, state: State) -> Changes:
        if state in {"queued", "ready"}:
            return None
        if state in {"claimed", "scheduled", "waiting"}:
            return QUEUED
        raise RunNotActive(run.run_id, state)

    return _change(run_id, using, decide)


def signal(run_id: UUID | str, payload: Any, *, using: str | None = None) -> RunView:
    """Hand `payload` to an unfinished run: a waiting one is queued, for any other it stays pending.

    No claim is revoked; a run that holds a pending signal does not wait. Raises `RunNotActive` for a finished
    run and `InvalidPayload` when 1,000 signals, or as many bytes as one payload may have, are pending.
    """
    payloads.encode(payload, what="signal")

    def decide(run: Run, state: State) -> Changes:
        if run.finished_at is not None:
            raise RunNotActive(run.run_id, state)
        kept: dict[str, Any] = {"pending_signals": _pending([*run.pending_signals, payload])}
        return {**kept, **QUEUED} if state == "waiting" else kept

    return _change(run_id, using, decide)


def retry(run_id: UUID | str, *, using: str | None = None) -> RunView:
    """Queue a poisoned or failed run again, due now, with all its attempts and retries before it.

    A healthy unfinished run stays as it is; a completed or cancelled one is `RunNotActive`. Raises
    `UniqueKeyTaken` while another unfinished run has the failed run's unique key.
    """

    def decide(run: Run, state: State) -> Changes:
        if state in {"completed", "cancelled"}:
            raise RunNotActive(run.run_id, state)
        return RETRY.columns if state in RETRY.states else None

    return _change(run_id, using, decide)


def _pending(signals: Sequence[Any]) -> Cast:
    """Return the column's new value; `InvalidPayload` when these are too many or too large together."""
    if len(signals) > MAX_SIGNALS:
        raise InvalidPayload(f"{MAX_SIGNALS} signals are pending already")
    limits = get_settings()
    encoded = [payloads.encode(payload, what="signal", limits=limits) for payload in signals]
    size, limit = sum(map(payloads.size_of, encoded)), limits.max_payload_bytes
    if size > limit:
        raise InvalidPayload(f"the pending signals have {size} bytes of JSON together, the limit is {limit}")
    return Cast(Value(f"[{','.join(encoded)}]"), JSONField())


def _change(run_id: UUID | str, using: str | None, decide: Decision) -> RunView:
    wanted = values.run_id(run_id)

    def change(alias: str) -> RunView:
        return _change_on(databases.get(alias).alias, wanted, decide)

    for pause in _TRANSIT_PAUSES:
        with suppress(databases.InTransit):
            return databases.search(change, using)
        time.sleep(pause)
    return databases.search(change, using)


def _change_on(alias: str, wanted: UUID, decide: Decision) -> RunView:
    try:
        return _statements.retried(alias, lambda: _change_once(wanted, alias, decide))
    except OperationalError as error:
        if sqlstates.sqlstate(error) == sqlstates.LOCK_NOT_AVAILABLE:
            raise RunBusy(wanted) from error
        raise
    except IntegrityError as error:
        if unique_keys.is_violation(error):
            # Without the cause, whose message shows the key.
            raise UniqueKeyTaken(wanted, _key_holder(wanted, alias)) from None
        raise


def _key_holder(run_id: UUID, alias: str) -> UUID | None:
    keys = Run.objects.using(alias).filter(run_id=run_id).values_list(*unique_keys.Key._fields)
    holders = unique_keys.holders(alias, [unique_keys.Key(*key) for key in keys])
    return next((holder.run_id for holder in holders.values()), None)


def _change_once(run_id: UUID, alias: str, decide: Decision) -> RunView:
    alone = not _statements.in_transaction(alias)
    with transaction.atomic(using=alias), _statements.short_lock_waits(alias, alone=alone):
        run, state = _locked(run_id, alias)
        changes = decide(run, state)
        only = Run.objects.using(alias).filter(pk=run.pk)
        if changes is not None:
            only.update(**changes, updated_at=Now())
            if changes.get("wake_at") is not None:
                wakeups.request(alias)
        changed = views(only)
    if not changed:
        raise RunNotFound(run_id)
    return changed[0]


def _locked(run_id: UUID, alias: str) -> tuple[Run, State]:
    """Return the run, locked, and its state once it is."""
    run = Run.objects.using(alias).select_for_update(no_key=True).filter(run_id=run_id).first()
    if run is None:
        raise RunNotFound(run_id)
    if run.moving_to is not None:
        raise databases.InTransit(run_id)
    states = Run.objects.using(alias).filter(pk=run.pk).annotate(derived=STATE_EXPRESSION)
    return run, states.values_list("derived", flat=True).get()
