"""Tells the project of the ends that no task sees."""

from __future__ import annotations

import operator
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Final
from uuid import UUID

from django.db import transaction

from tenantfair.models import Run
from tenantfair.signals import runs_cancelled

# Calls a function that runs the project's receivers. A worker's own threads pass it on to another thread.
caller: Final[ContextVar[Callable[[Callable[[], object]], object]]] = ContextVar(
    "tenantfair_announcer", default=operator.call
)


def cancelled(run_ids: Sequence[UUID], alias: str | None, *, expired: bool = False) -> None:
    """Send `runs_cancelled` once the current transaction has committed."""
    if run_ids and runs_cancelled.has_listeners(Run):
        send = partial(runs_cancelled.send_robust, Run, using=alias, run_ids=list(run_ids), expired=expired)
        transaction.on_commit(lambda: caller.get()(send), using=alias, robust=True)
