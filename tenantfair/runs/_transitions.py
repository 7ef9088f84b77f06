"""What cancelling and retrying write, and which states they apply to, for one run and for many."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from django.db.models.functions import Now

from tenantfair.models import Run
from tenantfair.runs.views import State

# Every change of state from outside revokes the claim and frees the slot.
_FREED: Final[Mapping[str, Any]] = {
    "claim_token": None,
    "claimed_at": None,
    "claimed_by": None,
    "tenant_admitted_at": None,
    "claim_attempts": 0,
    "claim_abandons": 0,
    "poisoned_at": None,
    "poison_reason": None,
}
QUEUED: Final[Mapping[str, Any]] = {**_FREED, "status": Run.Status.RUNNING, "wake_at": Now()}


@dataclass(frozen=True, slots=True)
class Transition:
    """Writes `columns` to a run that is in one of `states`."""

    name: str
    states: tuple[State, ...]
    columns: Mapping[str, Any]


CANCEL: Final = Transition(
    "cancel",
    ("queued", "ready", "claimed", "scheduled", "waiting", "poisoned"),
    {**_FREED, "status": Run.Status.CANCELLED, "wake_at": None, "finished_at": Now()},
)
RETRY: Final = Transition("retry", ("poisoned", "failed"), {**QUEUED, "failures": 0, "finished_at": None})
