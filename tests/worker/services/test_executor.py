"""The executor gives each lease a thread and an outcome."""

from __future__ import annotations

import threading
from typing import Any

import pytest

from tenantfair import runs
from tenantfair.runs import Completed, Outcome
from tenantfair.worker.services import executor
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import claimed_lease, policy_in_force
from tests.support.worker_parts import (
    ExecutorRig,
    logging_that_raises,
    until,
)

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def default_policy() -> None:
    policy_in_force()


@pytest.mark.parametrize("were_short", [False, True])
def test_tasks_that_wait_for_each_other_all_run_at_once(
    monkeypatch: pytest.MonkeyPatch, were_short: bool
) -> None:
    """One idle thread at a time is woken, yet each lease has a thread of its own."""
    meeting = threading.Barrier(8, timeout=LONGEST_WAIT_SECONDS)

    def meet(lease: Any, **_: Any) -> Outcome:
        meeting.wait()
        return Completed(lease, None)

    monkeypatch.setattr(executor, "execute", meet)
    rig = ExecutorRig()

    for _ in range(3):
        leases = [claimed_lease() for _ in range(8)]
        for _ in range(100 * were_short):
            rig.executor._unstarted.note_run(leases[0].task_path, 0.001, 0.001, 0.001)
        for lease in leases:
            rig.launch(lease)
        for _ in range(8):
            assert isinstance(rig.next_outcome(), Completed)

    assert not meeting.broken
    assert rig.executor.stop(LONGEST_WAIT_SECONDS)
    assert len(rig.executor._threads) == 8


@pytest.mark.parametrize("is_isolated", [False, True])
def test_only_a_run_in_a_thread_counts_as_load(monkeypatch: pytest.MonkeyPatch, is_isolated: bool) -> None:
    rig, noted = ExecutorRig(), []

    def attempt(job: Any, _: Any) -> Outcome:
        job.held.kill_child = (lambda: None) if is_isolated else None
        return Completed(job.held.lease, None)

    monkeypatch.setattr(rig.executor, "_attempt", attempt)
    monkeypatch.setattr(rig.executor._unstarted, "note_run", lambda _, cpu, *__: noted.append(cpu > 0))
    rig.launch(claimed_lease())

    assert isinstance(rig.next_outcome(), Completed)
    assert noted == [not is_isolated]
    assert rig.executor.stop(LONGEST_WAIT_SECONDS)


def test_a_lease_is_taken_up_though_all_but_one_thread_is_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    gate = threading.Event()
    begun: list[Any] = []

    def execute(lease: Any, **_: Any) -> Outcome:
        begun.append(lease.run_id)
        if len(begun) <= 3:
            assert gate.wait(LONGEST_WAIT_SECONDS)
        return Completed(lease, None)

    monkeypatch.setattr(executor, "execute", execute)
    rig = ExecutorRig()

    for _ in range(3):
        rig.launch(claimed_lease())
    until(lambda: len(begun) == 3, "three tasks run")
    for _ in range(5):
        rig.launch(claimed_lease())
        assert rig.next_outcome(), "a short task runs beside the long ones"
    gate.set()

    assert rig.executor.stop(LONGEST_WAIT_SECONDS)
    assert len(begun) == 8


def test_what_no_thread_has_taken_up_can_be_taken_back(monkeypatch: pytest.MonkeyPatch) -> None:
    rig = ExecutorRig()
    monkeypatch.setattr(rig.executor._unstarted, "take", lambda _: None)
    leases = [claimed_lease() for _ in range(3)]
    for lease in leases:
        rig.launch(lease)

    rig.executor.give_back_unstarted()
    assert [rig.next_outcome() for _ in leases] == [runs.Released(lease, started=False) for lease in leases]
    rig.executor.give_back_unstarted()
    assert rig.outcomes.empty()
    assert rig.executor.stop(LONGEST_WAIT_SECONDS)


def test_an_attempt_that_leaves_no_outcome_is_one_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    """As when tidying up after a task fails in a way that nobody thought of."""
    rig = ExecutorRig()

    def fail(lease: Any, **options: Any) -> None:
        raise SystemExit("around the task")

    with monkeypatch.context() as patch:
        patch.setattr(executor, "execute", fail)
        rig.launch(claimed_lease())
        lost = rig.next_outcome()
    rig.launch(claimed_lease(task_path="tests.worker.worker_tasks.thread_name", args=[]))
    after = rig.next_outcome()

    assert isinstance(lost, runs.Retry)
    assert "without an outcome" in lost.error["traceback"]
    assert isinstance(after, runs.Completed)
    assert rig.executor.stop(5)


def test_nothing_that_logging_raises_keeps_an_outcome_or_a_thread_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rig = ExecutorRig()

    def fail(lease: Any, **options: Any) -> None:
        raise SystemExit("around the task")

    with monkeypatch.context() as patch, logging_that_raises("tenantfair.worker"):
        patch.setattr(executor, "execute", fail)
        for _ in range(2):
            rig.launch(claimed_lease())
            assert isinstance(rig.next_outcome(), runs.Retry)

    assert rig.executor.stop(5)
    assert len(rig.executor._threads) == 1
