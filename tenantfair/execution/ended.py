"""What an `on_end` task learns of the run that has ended. `tenantfair_run_ended` records it."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from datetime import datetime
from typing import Literal
from uuid import UUID

from django.conf import settings
from django.utils import timezone

from tenantfair.compat import TaskError
from tenantfair.execution.results import task_errors

EndState = Literal["completed", "failed", "poisoned", "cancelled", "expired"]


@dataclass(frozen=True, kw_only=True, slots=True)
class Ended:
    """One end of a run. `error` is the last error that the run had stored, and None if it completed."""

    state: EndState
    run_id: UUID
    error: TaskError | None = field(default=None, repr=False)
    at: datetime = field(default_factory=timezone.now)


def read_end(text: str) -> Ended:
    stored = json.loads(text)
    errors = [] if stored["state"] == "completed" else task_errors([stored["error"]])
    at = datetime.fromisoformat(stored["at"])
    return Ended(
        state=stored["state"],
        run_id=UUID(stored["run_id"]),
        error=next(iter(errors), None),
        at=at
        if settings.USE_TZ or timezone.is_naive(at)
        else timezone.make_naive(at, timezone.get_default_timezone()),
    )


def stored_end(ended: Ended) -> str:
    """Return the `followed_end` of a lease that no database has granted."""
    return json.dumps(asdict(ended), default=str)
