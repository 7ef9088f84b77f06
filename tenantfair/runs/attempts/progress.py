"""What a task says about how far it is: the checks, where it is kept, and how it is read back."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, replace
from decimal import Decimal
from numbers import Real
from typing import Any, Final, NamedTuple, ParamSpec, TypeVar
from uuid import UUID

from django.db import DatabaseError
from django.db.models import F, OuterRef, Subquery
from django.db.models.expressions import Combinable
from django.db.models.functions import Coalesce, JSONObject
from django.utils.functional import Promise

from tenantfair import frameworks
from tenantfair.claim.records import Lease
from tenantfair.core.errors import safe_error_text
from tenantfair.db import Database, sqlstates
from tenantfair.exceptions import InvalidRun
from tenantfair.models import Progress
from tenantfair.runs.outcomes import Outcome
from tenantfair.utils.context_variables import override
from tenantfair.utils.quantities import shown

P = ParamSpec("P")
T = TypeVar("T")

_LONGEST_MESSAGE: Final = 200
_LARGEST: Final = 2**63 - 1


class Report(NamedTuple):
    """The arguments of one call of `context.progress()`, in a form that can always be stored."""

    done: int
    total: int | None
    message: str
    # Set only by another framework, which also reads it.
    detail: str | None = None


@dataclass(eq=False, slots=True)
class Meter:
    """Holds the latest report of an attempt. It needs no lock, because a report is replaced whole."""

    latest: Report | None = None
    # Set while the attempt lasts. Threads and copies of its context may last longer.
    claim_token: UUID | None = None
    run_id: UUID | None = None

    @contextmanager
    def current(self, claim_token: UUID, run_id: UUID | None = None) -> Iterator[None]:
        """Make this the `current_meter()` during the block, which has a `contextvars` context of its own."""
        self.claim_token, self.run_id = claim_token, run_id
        _current.set(self)
        try:
            yield
        finally:
            self.claim_token = None

    def added_to(self, lease: Lease) -> Lease:
        """Return `lease` with the latest report, if that is to be kept. Other frameworks keep their own."""
        if (report := self.latest) is None or lease.progress:
            return lease
        if frameworks.is_foreign(lease.task_path):
            return lease
        values = {"done": report.done, "total": report.total, "message": report.message}
        return lease._replace(progress=json.dumps(values))

    def ending(self, outcome: Outcome) -> Outcome:
        """Return `outcome` with the latest report."""
        return outcome if self.latest is None else replace(outcome, lease=self.added_to(outcome.lease))


_current: Final[ContextVar[Meter | None]] = ContextVar("tenantfair_meter", default=None)


def current_meter() -> Meter | None:
    """Return the meter of the attempt for which the caller works, or None outside a task."""
    meter = _current.get()
    return meter if meter is not None and meter.claim_token is not None else None


def has_attempt_ended() -> bool:
    """Return whether the caller has outlasted the attempt for which it worked."""
    return _current.get() is not None and current_meter() is None


def with_current_meter(function: Callable[P, T]) -> Callable[P, T]:
    """Return a function that has the caller's `current_meter()` in whichever thread it is called."""
    meter = _current.get()

    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        with override(_current, meter):
            return function(*args, **kwargs)

    return call


def checked(done: object, total: object, message: object) -> Report:
    """Return a report, or raise `InvalidRun`. The message is fixed instead: it often comes from the data."""
    if not isinstance(message, str | Promise):
        raise InvalidRun(f"message is a string, not {type(message).__name__}")
    return Report(
        _whole(done, "done"),
        None if total is None else _whole(total, "total"),
        safe_error_text(str(message)[:_LONGEST_MESSAGE]),
    )


def _whole(number: Any, what: str) -> int:
    """Return `number` rounded down. Raises `InvalidRun` unless that can be stored."""
    is_number = isinstance(number, Real | Decimal) and not isinstance(number, bool)
    with suppress(ArithmeticError):  # Decimal refuses to compare its NaN
        if is_number and 0 <= number < _LARGEST + 1:
            return int(number)
    raise InvalidRun(f"{what} is a number in 0..{_LARGEST}, not {shown(number)}")


def keep(database: Database, leases: Iterable[Lease]) -> None:
    """Store on their runs the reports that these leases have."""
    if reporting := [lease for lease in leases if lease.progress]:
        params = {
            name: [getattr(each, name) for each in reporting]
            for name in ("run_id", "claim_token", "progress")
        }
        try:
            with database.savepoint():
                database.execute("keep_progress", params)
        except DatabaseError as error:
            # A trigger of the project that refuses one run must not hold up the others' outcomes.
            if sqlstates.is_unavailable(error):
                raise


def last_report() -> Coalesce:
    """Return an annotation for runs: `stored_report()`, or else what an earlier attempt has left."""
    return Coalesce(stored_report(), "last_progress")


def stored_report() -> Subquery:
    """Return an annotation for runs: the current attempt's numbers and message as a dict, or None."""
    return _stored(JSONObject(done="done", total="total", message="message"))


def stored_detail() -> Subquery:
    """Return an annotation for runs: the `detail` of the current attempt's report, or None."""
    return _stored(F("detail"))


def _stored(value: Combinable) -> Subquery:
    return Subquery(Progress.objects.filter(pk=OuterRef("claim_token")).values(value=value))
