"""Tells the project of the ends that no task sees."""

from __future__ import annotations

import operator
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextvars import ContextVar
from functools import partial
from typing import Final
from uuid import UUID

from django.db import transaction

from tenantfair.models import Run
from tenantfair.runs.notifying import hooks
from tenantfair.signals import runs_cancelled
from tenantfair.utils.commit_callbacks import Unbound

# Calls a function that runs the project's receivers. A worker's own threads pass it on to another thread.
caller: Final[ContextVar[Callable[[Callable[[], object]], object]]] = ContextVar(
    "tenantfair_announcer", default=operator.call
)


def cancelled(
    runs: Iterable[tuple[UUID, str | None, str]], alias: str | None, *, expired: bool = False
) -> None:
    """Send `runs_cancelled` for each tenant after the commit. `runs` has the ids, tenants and backends."""
    if not runs_cancelled.has_listeners(Run):
        return
    groups: defaultdict[tuple[str | None, str], list[UUID]] = defaultdict(list)
    for run_id, tenant_id, backend in runs:
        groups[tenant_id or None, backend].append(run_id)

    def send(tenant_id: str | None, backend: str) -> None:
        with hooks.working_for(tenant_id, backend, has_caller=not expired):
            hooks.send(runs_cancelled, Run, using=alias, run_ids=groups[tenant_id, backend], expired=expired)

    def send_all() -> None:
        for group in groups:
            with hooks.reporting():
                caller.get()(partial(send, *group))

    if groups:
        transaction.on_commit(
            send_all if expired else Unbound(hooks.keeping_scope, groups, send_all), using=alias
        )
