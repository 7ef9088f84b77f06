"""Storing outcomes: in batches, and beside held counts, refusals, and sessions and backends that fail."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from uuid import uuid4

import pytest
from django.db import OperationalError, connection

from tenantfair import runs
from tenantfair.models import Run
from tenantfair.runs import Completed, Outcome, Settlement
from tenantfair.worker import EXIT_DRAINED, Worker
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.services import completer
from tenantfair.worker.services.completer import Completer
from tests.support.db.rows import sessions
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.factories import claimed_lease, policy_in_force, run_in
from tests.support.worker_parts import (
    GATES,
    NEVER,
    hold,
    logging_that_raises,
    running,
    store,
    until,
    worker_context,
)

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def default_policy() -> None:
    policy_in_force()


class Storing:
    """A completer in a thread of its own, and the sizes of the batches that it stores."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, threads: int) -> None:
        self.sizes: list[int] = []
        self.context = worker_context(threads=threads, worker_id="stores")
        self.context.connections.probe()
        self.leases, self.threads = self.context.leases, self.context.threads
        self.completer = Completer(self.context)
        settle = runs.settle

        def counted(outcomes: Any, **options: Any) -> Settlement:
            self.sizes.append(len(outcomes))
            return settle(outcomes, **options)

        monkeypatch.setattr(runs, "settle", counted)

    @contextmanager
    def running(self) -> Iterator[None]:
        ended = in_django_thread(self.completer.run)
        try:
            yield
        finally:
            self.completer.stop()
            ended.result(timeout=LONGEST_WAIT_SECONDS)

    def take(self, number: int) -> list[HeldLease]:
        return [hold(self.context, claimed_lease()) for _ in range(number)]

    def end(self, holding: HeldLease) -> None:
        self.completer.put(holding, Completed(holding.lease, None), 0.0)


@pytest.fixture
def storing(monkeypatch: pytest.MonkeyPatch) -> Storing:
    return Storing(monkeypatch, threads=2)


def before_settling(monkeypatch: pytest.MonkeyPatch, act: Callable[[list[Any]], None]) -> None:
    """Have `act` called with the leases of each batch, in the completer's thread, before it is stored."""
    settle = runs.settle

    def acting(outcomes: Any, **options: Any) -> Settlement:
        act([outcome.lease for outcome in outcomes])
        return settle(outcomes, **options)

    monkeypatch.setattr(runs, "settle", acting)


def states() -> dict[str | None, str]:
    return {run.tenant_id: runs.get(run.run_id).state for run in Run.objects.all()}


@pytest.mark.slow
def test_a_held_count_keeps_only_its_own_tenants_outcomes_waiting() -> None:
    """A host's transaction that has folded holds the count of its tenant until it ends."""
    for name in ("held", "neighbour"):
        run_in("queued", task_path="tests.worker.worker_tasks.meet", args=[name], tenant_id=name)
    with sessions() as connect, running(Worker(interval=0.05, concurrency=2)) as code:
        for name in ("held", "neighbour"):
            GATES.wait(f"{name} started")
        host = connect()
        host.execute("BEGIN")
        host.execute(
            "INSERT INTO tenantfair_run (tenant_id, task_path, status) VALUES ('held', 'x', 'waiting')"
        )
        host.execute("SELECT tenantfair_fold()")
        GATES["held"].set()
        GATES["neighbour"].set()
        until(lambda: states()["neighbour"] == "completed", "the neighbour's outcome is stored")
        for tenant in ("a", "b", "c"):
            run_in("queued", task_path="tests.worker.worker_tasks.thread_name", args=[], tenant_id=tenant)
        until(lambda: {*states().values()} == {"completed", "claimed"}, "other tenants go on")
        assert states()["held"] == "claimed"
        host.execute("ROLLBACK")
        until(lambda: states()["held"] == "completed", "the outcome is stored")

    assert code.result(timeout=5) == EXIT_DRAINED


def test_of_blocked_outcomes_one_of_a_tenant_is_tried_alone(
    storing: Storing, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So that a held count costs one short wait at a time, however many outcomes wait for it."""
    monkeypatch.setattr(completer, "_LONGEST_PAUSE", 0.0)
    settle = runs.settle
    batches: list[int] = []
    held = True

    def blocked(outcomes: Any, **options: Any) -> Settlement:
        batches.append(len(outcomes))
        if held:
            run_ids = frozenset(outcome.lease.run_id for outcome in outcomes)
            return Settlement(frozenset(), busy=run_ids, blocked=run_ids)
        return settle(outcomes, **options)

    monkeypatch.setattr(runs, "settle", blocked)
    holdings = storing.take(2)
    monkeypatch.setattr(completer, "_GATHER_SECONDS", NEVER)
    monkeypatch.setattr(completer, "_SUCCESSION_SECONDS", NEVER)
    with storing.running():
        for holding in holdings:
            storing.end(holding)
        until(lambda: len(batches) >= 5, "the outcomes are tried again and again")
        assert storing.threads.free == 2
        held = False
        until(lambda: len(storing.leases) == 0, "both are stored")

    assert batches[0] == 2
    assert set(batches[1:]) == {1}


def test_an_outcome_of_a_blocked_tenant_waits_with_those_before_it_and_spoils_no_batch(
    storing: Storing, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(completer, "backoff", lambda tries, longest: NEVER)
    settle = runs.settle
    tried: list[set[str | None]] = []

    def blocked(outcomes: Any, **options: Any) -> Settlement:
        tried.append({outcome.lease.tenant_id for outcome in outcomes})
        if "held" not in tried[-1]:
            return settle(outcomes, **options)
        run_ids = frozenset(outcome.lease.run_id for outcome in outcomes)
        return Settlement(frozenset(), busy=run_ids, blocked=run_ids)

    monkeypatch.setattr(runs, "settle", blocked)
    first, second, neighbour = [
        hold(storing.context, claimed_lease(tenant_id=name)) for name in ("held", "held", "neighbour")
    ]
    with storing.running():
        storing.end(first)
        until(lambda: any(pending.blocked for pending in storing.completer._queue), "the first is blocked")
        storing.end(second)
        assert not storing.threads.is_settling
        storing.end(neighbour)
        until(lambda: len(storing.leases) == 2, "the neighbour's outcome is stored")

    assert tried == [{"held"}, {"neighbour"}]


def test_a_tenant_whose_outcomes_are_blocked_takes_turns_with_the_others(
    storing: Storing, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(completer, "_LONGEST_PAUSE", 0.0)
    settle = runs.settle
    turns: list[str | None] = []

    def blocked(outcomes: Any, **options: Any) -> Settlement:
        turns.append(outcomes[0].lease.tenant_id)
        if turns[-1] == "held":
            run_ids = frozenset(outcome.lease.run_id for outcome in outcomes)
            return Settlement(frozenset(), busy=run_ids, blocked=run_ids)
        return settle(outcomes, **options)

    monkeypatch.setattr(runs, "settle", blocked)
    held, *others = [hold(storing.context, claimed_lease(tenant_id=name)) for name in ("held", "a", "b")]
    with storing.running():
        storing.end(held)
        until(lambda: len(turns) >= 3, "the blocked outcome is tried all the time")
        for other in others:
            storing.end(other)
        until(lambda: len(storing.leases) == 1, "the others are stored all the same")


def test_an_outcome_that_fails_gives_its_thread_back(
    storing: Storing, monkeypatch: pytest.MonkeyPatch
) -> None:
    failing, neighbour = storing.take(2)

    def fail(leases: list[Any]) -> None:
        connection.ensure_connection()
        if failing.lease in leases:
            raise OperationalError("not now")

    before_settling(monkeypatch, fail)
    with storing.running():
        storing.end(failing)
        storing.end(neighbour)
        until(lambda: storing.threads.free == 2, "both threads are free")
        until(lambda: len(storing.leases) == 1, "the neighbour's outcome is stored")

    assert runs.get(failing.lease.run_id).state == "claimed"
    assert runs.get(neighbour.lease.run_id).state == "completed"


def test_a_session_that_has_become_read_only_is_replaced_at_once(
    storing: Storing, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As that of a primary that has become a standby."""
    monkeypatch.setattr(completer, "_FAILURES_PER_SESSION", 1_000_000)
    tries: list[int] = []

    def demote(leases: list[Any]) -> None:
        tries.append(1)
        if len(tries) == 1:
            with connection.cursor() as cursor:
                cursor.execute("SET default_transaction_read_only = on")

    before_settling(monkeypatch, demote)
    (only,) = storing.take(1)
    with storing.running():
        storing.end(only)
        until(lambda: len(storing.leases) == 0, "the outcome is stored")

    assert (Run.objects.get().status, len(tries)) == ("completed", 2)


def test_a_session_that_fails_again_and_again_is_replaced(
    storing: Storing, monkeypatch: pytest.MonkeyPatch
) -> None:
    spoilt: list[int] = []

    def fail_in_the_first_session(leases: list[Any]) -> None:
        connection.ensure_connection()
        spoilt.append(connection.connection.info.backend_pid)
        if spoilt[-1] == spoilt[0]:
            raise OperationalError("this session does not like you")

    before_settling(monkeypatch, fail_in_the_first_session)
    (only,) = storing.take(1)
    with storing.running():
        storing.end(only)
        until(lambda: len(storing.leases) == 0, "the outcome is stored")

    assert len(set(spoilt)) == 2


def test_what_a_hosts_backend_raises_while_it_connects_fails_no_run(
    storing: Storing, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As one that fetches a token for each new session."""

    class NoCredentials(Exception):
        pass

    tries: list[int] = []

    def refuse(leases: list[Any]) -> None:
        tries.append(len(leases))
        if len(tries) < 4:
            connection.close()
            raise NoCredentials("the token service is away")

    before_settling(monkeypatch, refuse)
    (only,) = storing.take(1)
    with storing.running():
        storing.end(only)
        until(lambda: len(storing.leases) == 0, "the outcome is stored")

    assert Run.objects.get().status == "completed"


def test_no_exception_ends_the_completer(
    storing: Storing, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def report(event: str, **fields: Any) -> None:
        raise RuntimeError("an observer, not guarded here")

    monkeypatch.setattr(storing.context, "notify", report)
    first, second = storing.take(2)
    with caplog.at_level(logging.CRITICAL, "tenantfair.worker"), storing.running():
        storing.end(first)
        until(lambda: storing.threads.free == 1, "the first outcome is stored")
        storing.end(second)
        until(lambda: len(storing.leases) == 0, "the second one too")

    assert set(Run.objects.values_list("status", flat=True)) == {"completed"}
    assert {record.event for record in caplog.records} == {"completer_failed"}


def test_a_neighbour_is_stored_though_one_outcome_cannot_be_sent(
    storing: Storing, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever is raised: the batch is tried one by one."""
    monkeypatch.setattr(completer, "_GATHER_SECONDS", NEVER)
    monkeypatch.setattr(completer, "_SUCCESSION_SECONDS", NEVER)
    bad, good = storing.take(2)

    def refuse(leases: list[Any]) -> None:
        connection.ensure_connection()
        if bad.lease in leases:
            raise OverflowError

    before_settling(monkeypatch, refuse)
    with storing.running():
        storing.completer.put(bad, Completed(bad.lease, 1), 0.0)
        storing.completer.put(good, Completed(good.lease, 1), 0.0)
        until(lambda: len(storing.leases) == 1, "the neighbour's outcome is stored")

    assert runs.get(good.lease.run_id).state == "completed"


@pytest.mark.parametrize("event", ["outcome_failed", "fence_lost", "run_settled"])
def test_nothing_that_logging_raises_ends_the_completer_or_keeps_a_lease(
    event: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    caplog.set_level(logging.DEBUG, logger="tenantfair.worker")
    lease = claimed_lease()
    if event == "fence_lost":
        Run.objects.update(claim_token=uuid4())
    if event == "outcome_failed":
        settle, failures = runs.settle, iter([OperationalError("away")])

        def fail_once(outcomes: Any, **options: Any) -> Settlement:
            for failure in failures:
                raise failure
            return settle(outcomes, **options)

        monkeypatch.setattr(runs, "settle", fail_once)
    with logging_that_raises("tenantfair.worker"):
        store(Completed(lease, 1))


def test_the_outcome_of_the_only_task_is_stored_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(completer, "_GATHER_SECONDS", NEVER)
    monkeypatch.setattr(completer, "_SUCCESSION_SECONDS", NEVER)
    storing = Storing(monkeypatch, threads=1)
    (only,) = storing.take(1)

    with storing.running():
        storing.end(only)
        until(lambda: len(storing.leases) == 0, "the outcome is stored")

    assert Run.objects.get().status == "completed"


def test_outcomes_that_come_together_share_a_statement(monkeypatch: pytest.MonkeyPatch) -> None:
    """With as much patience as can be: what ends the wait is the end of the last running task."""
    monkeypatch.setattr(completer, "_GATHER_SECONDS", NEVER)
    monkeypatch.setattr(completer, "_SUCCESSION_SECONDS", NEVER)
    storing = Storing(monkeypatch, threads=8)
    held = storing.take(8)

    with storing.running():
        for holding in held:
            storing.end(holding)
        until(lambda: len(storing.leases) == 0, "all outcomes are stored")

    assert storing.sizes == [8]


def test_no_outcome_waits_for_a_task_that_runs_on(monkeypatch: pytest.MonkeyPatch) -> None:
    storing = Storing(monkeypatch, threads=2)
    ended, runs_on = storing.take(2)

    with storing.running():
        storing.end(ended)
        until(lambda: storing.threads.free == 1, "the first outcome is stored")
        assert not runs_on.ended

        storing.end(runs_on)
        until(lambda: len(storing.leases) == 0, "the second one too")


def test_a_lost_run_does_not_keep_the_outcomes_of_others_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its end is an end like any other for those that wait for the last running task."""
    monkeypatch.setattr(completer, "_GATHER_SECONDS", NEVER)
    monkeypatch.setattr(completer, "_SUCCESSION_SECONDS", NEVER)
    storing = Storing(monkeypatch, threads=2)
    kept, lost = storing.take(2)
    lost.monitor.lost.set()

    with storing.running():
        storing.end(kept)
        storing.end(lost)
        until(lambda: len(storing.leases) == 0, "both are gone")

    assert storing.sizes == [2]


def test_a_session_that_loses_its_statements_is_replaced_and_prepares_no_more(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """As when a pooler comes in between after the worker's start."""
    storing = Storing(monkeypatch, threads=2)
    first, second = storing.take(2)
    settle = runs.settle
    thresholds: list[int | None] = []

    def forget(outcomes: Any, **options: Any) -> Settlement:
        connection.ensure_connection()
        # Behind the driver's back, which would take notice of it.
        connection.connection.pgconn.exec_(b"DEALLOCATE ALL")
        thresholds.append(connection.connection.prepare_threshold)
        return settle(outcomes, **options)

    monkeypatch.setattr(runs, "settle", forget)
    with storing.running():
        storing.end(first)
        until(lambda: storing.threads.free == 1, "the first outcome is stored")
        storing.end(second)
        until(lambda: len(storing.leases) == 0, "the second one too")

    assert set(Run.objects.values_list("status", flat=True)) == {"completed"}
    assert thresholds == [5, 5, None]


def test_mixed_batches_and_batches_of_completed_runs_are_stored_alike() -> None:
    """The statement for completed runs writes what the one for all outcomes writes."""
    leases = [claimed_lease(args=[number]) for number in range(4)]
    kinds: list[Outcome] = [Completed(lease, {"n": number}) for number, lease in enumerate(leases)]

    assert runs.finish(kinds[:2]) == {lease.run_id for lease in leases[:2]}
    mixed = [kinds[2], kinds[3], runs.Failed(claimed_lease(), {"exception_class_path": "x", "traceback": ""})]
    assert len(runs.finish(mixed)) == 3

    columns = [field.name for field in Run._meta.fields if field.name not in {"id", "run_id", "args"}]
    times = {"enqueued_at", "started_at", "last_attempted_at", "finished_at", "updated_at", "result"}
    rows = [
        {name: getattr(row, name) for name in columns if name not in times}
        for row in Run.objects.filter(status="completed").order_by("id")
    ]
    assert len(rows) == 4
    assert all(row == rows[0] for row in rows)
    assert [row.result for row in Run.objects.filter(status="completed").order_by("id")] == [
        {"n": number} for number in range(4)
    ]
