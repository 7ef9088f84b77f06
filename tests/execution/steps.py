"""Runs functions of a test as tasks, one after another, in one slot of a worker's executor."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any

from asgiref.sync import sync_to_async

from tenantfair.claim.records import Lease
from tenantfair.compat import task
from tenantfair.runs import Completed, Outcome
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import ExecutorRig

_STEPS: dict[str, Callable[[], Any]] = {}


@task
def step(key: str) -> Any:
    return _STEPS.pop(key)()


@task
async def async_step(key: str) -> Any:
    return await sync_to_async(_STEPS.pop(key))()


def lease_for(function: Callable[[], Any], *, through: Any = step, **changes: Any) -> Lease:
    """Return the lease of a run that calls `function` and has no retry left. No row belongs to it."""
    now, key = datetime.now(UTC), uuid.uuid4()
    _STEPS[str(key)] = function
    values = dict.fromkeys(Lease._fields) | {
        **dict.fromkeys(["claimed_at", "enqueued_at", "started_at", "eligible_at"], now),
        **dict.fromkeys(["checkpoint_seq", "failures", "retry_limit", "abandons"], 0),
        **dict.fromkeys(["signals", "errors", "worker_ids"], ()),
        **dict.fromkeys(["queue_name", "backend"], "default"),
        "run_id": key,
        "attempt": 1,
        "tenant_id": "acme",
        "task_path": through.module_path,
        "args": [str(key)],
        "kwargs": {},
    }
    return Lease(**values | changes)


class Slot:
    """An executor that is given one lease at a time."""

    def __init__(self, through: Any) -> None:
        self._through = through
        self.rig = ExecutorRig()

    def outcome(self, function: Callable[[], Any], tenant_id: str | None = "acme") -> Outcome:
        lease = lease_for(function, through=self._through, tenant_id=tenant_id)
        self.rig.launch(lease)
        return self.rig.next_outcome()

    def run(self, function: Callable[[], Any], tenant_id: str | None = "acme") -> Any:
        """Return the result of `function`, which must complete."""
        outcome = self.outcome(function, tenant_id)
        assert isinstance(outcome, Completed), getattr(outcome, "error", {}).get("traceback", outcome)
        return outcome.result


@contextmanager
def one_slot(through: Any = step) -> Iterator[Slot]:
    slot = Slot(through)
    try:
        yield slot
    finally:
        assert slot.rig.executor.stop(LONGEST_WAIT_SECONDS)
