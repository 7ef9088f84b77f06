"""What a task says about how far it is: the checks, where it is kept, and how it is read back."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final, NamedTuple
from uuid import UUID

from django.db.models import OuterRef, Subquery
from django.db.models.functions import JSONObject
from django.utils.functional import Promise

from tenantfair.core import values
from tenantfair.core.errors import safe_error_text
from tenantfair.exceptions import InvalidRun
from tenantfair.models import Progress

LONGEST_MESSAGE: Final = 200
_LARGEST: Final = 2**63 - 1


class Report(NamedTuple):
    """The arguments of one call of `context.progress()`, in a form that can always be stored."""

    done: int
    total: int | None
    message: str


@dataclass(eq=False, slots=True)
class Meter:
    """Holds the latest report of an attempt. It needs no lock, because a report is replaced whole."""

    latest: Report | None = None


# The claim token and the meter of the attempt in whose context the code runs.
current_attempt: Final[ContextVar[tuple[UUID, Meter] | None]] = ContextVar("tenantfair_attempt", default=None)


def checked(done: object, total: object, message: object) -> Report:
    """Return a report, or raise `InvalidRun`. The message is mended instead: it often comes from the data."""
    if not isinstance(message, str | Promise):
        raise InvalidRun(f"message is a string, not {type(message).__name__}")
    return Report(
        values.count(done, what="done", low=0, high=_LARGEST),
        None if total is None else values.count(total, what="total", low=0, high=_LARGEST),
        safe_error_text(str(message)[:LONGEST_MESSAGE]),
    )


def stored_report() -> Subquery:
    """Return an annotation for runs: the fields of the current attempt's report as a dict, or None."""
    rows = Progress.objects.filter(pk=OuterRef("claim_token"))
    return Subquery(rows.values(report=JSONObject(**{name: name for name in Report._fields})))
