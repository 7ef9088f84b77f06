"""Wake-ups: sent after commit, for due work only, heard by workers of the same domain, never needed."""

from __future__ import annotations

import math
import select
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from typing import Any
from uuid import UUID

import psycopg
import pytest
from django.db import connection, transaction
from django.utils import timezone

from tenantfair import runs
from tenantfair.backend import for_tenant
from tenantfair.claim.records import Lease
from tenantfair.db import wakeups
from tenantfair.runs import NewRun
from tenantfair.worker import Worker
from tenantfair.worker.services.listener import Listener
from tests.support import tasks
from tests.support.db.domains import scratch_domain
from tests.support.db.notifications import Ear
from tests.support.db.rows import connect, in_background, sessions
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import LONG_AGO, claimed_lease, policy_in_force, run_in
from tests.support.worker_parts import NEVER, logging_that_raises, running, until, worker_context

pytestmark = pytest.mark.django_db(transaction=True)

ERROR = {"exception_class_path": "builtins.ValueError", "traceback": "ValueError: no"}


@pytest.fixture
def ear() -> Iterator[Ear]:
    with sessions() as another:
        yield Ear(another())


@pytest.fixture(autouse=True)
def unspaced(monkeypatch: pytest.MonkeyPatch) -> None:
    policy_in_force()
    monkeypatch.setattr(wakeups, "SPACING_SECONDS", 0)


def enqueue(**options: Any) -> None:
    runs.enqueue(for_tenant(tasks.add, "acme"), args=[1], **options)


def test_a_commit_with_due_work_is_one_notification_without_content(ear: Ear) -> None:
    with transaction.atomic():
        for _ in range(5):
            enqueue()
        runs.enqueue_many(NewRun(task=tasks.add, tenant_id="globex") for _ in range(5))
        assert ear.heard() == []

    assert ear.heard() == [""]


def test_an_enqueue_outside_a_transaction_notifies(ear: Ear) -> None:
    enqueue()

    assert ear.heard() == [""]


DUE_AT_ONCE: dict[str, Callable[[Lease], runs.Outcome]] = {
    "yielded": runs.Yielded,
    "a retry without delay": lambda lease: runs.Retry(lease, ERROR, timedelta(0)),
    "snoozed for no time": lambda lease: runs.Snoozed(lease, delay=timedelta(0)),
    "snoozed until a past time": lambda lease: runs.Snoozed(lease, LONG_AGO),
    "waiting with a signal pending": runs.Waiting,
}
DUE_LATER_OR_NEVER: dict[str, Callable[[Lease], runs.Outcome]] = {
    "completed": lambda lease: runs.Completed(lease, 1),
    "failed": lambda lease: runs.Failed(lease, ERROR),
    "a retry with a delay": lambda lease: runs.Retry(lease, ERROR, timedelta(hours=1)),
    "snoozed": lambda lease: runs.Snoozed(lease, delay=timedelta(hours=1)),
    "snoozed until a later time": lambda lease: runs.Snoozed(lease, timezone.now() + timedelta(hours=1)),
    "waiting": lambda lease: runs.Waiting(lease, consumed=1),
    "released": lambda lease: runs.Released(lease, started=True),
    "returned": lambda lease: runs.Released(lease, started=False),
    "abandoned": lambda lease: runs.Abandoned(lease, "x"),
}


@pytest.mark.parametrize("make", DUE_AT_ONCE.values(), ids=DUE_AT_ONCE.keys())
def test_an_outcome_that_is_due_again_at_once_notifies(
    make: Callable[[Lease], runs.Outcome], ear: Ear
) -> None:
    lease = claimed_lease(pending_signals=["a"])
    with transaction.atomic():
        assert runs.settle([make(lease)]).accepted == {lease.run_id}
        assert ear.heard() == []

    assert ear.heard() == [""]


@pytest.mark.parametrize("make", DUE_LATER_OR_NEVER.values(), ids=DUE_LATER_OR_NEVER.keys())
def test_an_outcome_that_is_not_due_or_given_back_notifies_nobody(
    make: Callable[[Lease], runs.Outcome], ear: Ear
) -> None:
    lease = claimed_lease(pending_signals=["a"])
    assert runs.settle([make(lease)]).accepted == {lease.run_id}

    assert ear.heard() == []


def test_what_is_rolled_back_or_due_later_notifies_nobody(ear: Ear) -> None:
    with transaction.atomic():
        enqueue()
        transaction.set_rollback(True)
    with transaction.atomic():
        with transaction.atomic():
            enqueue()
            transaction.set_rollback(True)
        enqueue(run_after=timedelta(hours=1))
    enqueue(run_after=timezone.now() + timedelta(hours=1))

    assert ear.heard() == []


def test_a_rolled_back_savepoint_takes_only_its_own_wake_up_back(ear: Ear) -> None:
    with transaction.atomic():
        enqueue()
        with transaction.atomic():
            enqueue()
            transaction.set_rollback(True)

    assert ear.heard() == [""]


def test_savepoint_that_is_rolled_back_brings_no_later_work_forward(ear: Ear) -> None:
    with transaction.atomic():
        enqueue(run_after=timedelta(hours=1))
        with transaction.atomic():
            enqueue()
            transaction.set_rollback(True)

    assert ear.heard() == []


@pytest.mark.parametrize("delays", [(0, 3600), (3600, 0)], ids=str)
def test_due_work_is_not_put_off_by_later_work_of_its_transaction(ear: Ear, delays: tuple[int, int]) -> None:
    with transaction.atomic():
        for delay in delays:
            enqueue(run_after=timedelta(seconds=delay))

    assert ear.heard() == [""]


def test_work_that_became_due_during_its_transaction_notifies(ear: Ear) -> None:
    with transaction.atomic():
        enqueue(run_after=timedelta(milliseconds=1))
        with connection.cursor() as cursor:
            cursor.execute("SELECT pg_sleep(0.01)")

    assert ear.heard() == [""]


def signal(run_id: UUID) -> None:
    runs.signal(run_id, "go")


@pytest.mark.parametrize(
    ("change", "state"),
    [
        *(
            (runs.cancel, state)
            for state in ("queued", "ready", "claimed", "scheduled", "waiting", "poisoned")
        ),
        *((signal, state) for state in ("queued", "ready", "claimed", "scheduled", "poisoned")),
        *((runs.interrupt, state) for state in ("queued", "ready")),
        *((runs.retry, state) for state in ("queued", "claimed", "scheduled", "waiting")),
    ],
)
def test_a_change_that_makes_nothing_due_notifies_nobody(
    ear: Ear, change: Callable[[UUID], Any], state: str
) -> None:
    change(run_in(state).run_id)

    assert ear.heard() == []


@pytest.mark.parametrize(
    ("change", "state"),
    [
        (signal, "waiting"),
        *((runs.interrupt, state) for state in ("claimed", "scheduled", "waiting")),
        *((runs.retry, state) for state in ("poisoned", "failed")),
    ],
)
def test_whatever_makes_a_run_due_now_notifies(ear: Ear, change: Callable[[UUID], Any], state: str) -> None:
    change(run_in(state).run_id)

    assert ear.heard() == [""]


def test_listen_off_sends_nothing(ear: Ear, settings: Any) -> None:
    settings.TENANTFAIR = {**settings.TENANTFAIR, "LISTEN": False}

    enqueue()

    assert ear.heard() == []


def counted_listener(**options: Any) -> tuple[Listener, threading.Semaphore]:
    """Return a listener, and a semaphore that counts how often it wakes the dispatcher."""
    context, woken = worker_context(**options), threading.Semaphore(0)
    context.state.dispatcher_wakeup.notify = woken.release
    return Listener(context), woken


@contextmanager
def listening(alias: str = "default") -> Iterator[tuple[Listener, threading.Semaphore]]:
    """Run a listener, and hand out a semaphore that counts wake-ups, the first of which is taken."""
    listener, woken = counted_listener(using=alias, worker_id="listening test")
    ended = in_background(listener.run)
    try:
        assert listener.hears.wait(LONGEST_WAIT_SECONDS)
        assert woken.acquire(timeout=LONGEST_WAIT_SECONDS), "a new connection is a wake-up"
        yield listener, woken
    finally:
        listener.stop()
        ended.result(timeout=LONGEST_WAIT_SECONDS)


@pytest.mark.slow
def test_only_the_domains_own_wake_ups_are_heard() -> None:
    with scratch_domain("neighbour") as neighbour, sessions() as another:
        ear, session = Ear(another()), another()
        with listening() as (_, woken):
            runs.enqueue(tasks.add, tenant_id="acme", using=neighbour)
            wakeups.request(neighbour)
            session.execute("SELECT pg_notify(%s::text, 'another schema')", [ear.channel])
            session.execute("SELECT pg_notify(%s::text, '')", [ear.channel])
            assert woken.acquire(timeout=LONGEST_WAIT_SECONDS)
            assert not woken.acquire(blocking=False)


@pytest.mark.parametrize(("payload", "wakes"), [("of somebody else's", False), ("", True)])
def test_notification_with_a_payload_is_not_ours(payload: str, wakes: bool) -> None:
    listener, woken = counted_listener()
    with sessions() as another:
        session, hearing = another(), another()
        hearing.execute("LISTEN tests_payload")
        session.execute("SELECT pg_notify('tests_payload', %s)", [payload])
        select.select([hearing], [], [], LONGEST_WAIT_SECONDS)
        listener._read_notifications(hearing)
    assert woken.acquire(blocking=False) == wakes


def test_a_lost_listener_comes_back_and_wakes_for_what_it_may_have_missed() -> None:
    with listening() as (listener, woken), sessions() as another:
        session = another()
        its = "pg_stat_activity WHERE application_name = 'listening test' AND datname = current_database()"
        until(lambda: session.execute(f"SELECT pid FROM {its}").rowcount == 1, "the trial's sender is gone")
        killed = session.execute(f"SELECT pg_terminate_backend(pid) FROM {its}")
        assert killed.fetchall() == [(True,)]
        assert woken.acquire(timeout=LONGEST_WAIT_SECONDS)
        assert listener.hears.is_set()


def test_a_worker_that_never_listens_still_finds_work_by_polling() -> None:
    with running(Worker(listen=False, interval=0.05, concurrency=1)):
        run = run_in("queued")

        until(lambda: runs.get(run.run_id).state == "completed", "the run completes")


def test_a_worker_is_woken_long_before_its_next_poll() -> None:
    with running(Worker(interval=NEVER, concurrency=1, worker_id="woken")) as code:
        with connect() as observer:
            until(
                lambda: observer.execute(
                    "SELECT FROM pg_stat_activity WHERE application_name = 'woken'"
                    " AND query LIKE 'LISTEN%' AND query NOT LIKE '%trial%' AND datname = current_database()"
                ).fetchall(),
                "the worker listens",
            )
        run_id = runs.enqueue(tasks.add, args=[1], tenant_id="acme")

        until(lambda: runs.get(run_id).state == "completed", "the run completes")
        assert not code.done()


class Deafness:
    """Lets nothing come to an idle client, as behind a pooler that shares sessions: LISTEN succeeds there."""

    def __init__(self, *, trials: float) -> None:
        self.trials = trials
        self.tried = 0
        self._passes_trial = Listener._passes_trial

    def hears(self, listener: Listener, session: Any) -> bool:
        self.tried += 1
        if self.tried > self.trials:
            return self._passes_trial(listener, session)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(session.connection, "notifies", lambda **_: iter(()))
            patch.setattr("tenantfair.worker.services.listener._TRIAL_SECONDS", 0.1)
            return self._passes_trial(listener, session)


@pytest.fixture
def deaf(monkeypatch: pytest.MonkeyPatch) -> Deafness:
    deafness = Deafness(trials=math.inf)

    def hears(listener: Listener, session: Any) -> bool:
        return deafness.hears(listener, session)

    monkeypatch.setattr(Listener, "_passes_trial", hears)
    monkeypatch.setattr("tenantfair.worker.services.listener._DEAF_SECONDS", (0.02, 0.02))
    return deafness


def test_a_deaf_listener_says_so_once_tries_again_seldom_and_gives_up(
    deaf: Deafness, caplog: pytest.LogCaptureFixture
) -> None:
    listener, _ = counted_listener()

    listener.run()

    assert [record.event for record in caplog.records] == ["listener_deaf"]
    assert deaf.tried == 3
    assert not listener.hears.is_set()


def test_a_server_that_was_only_slow_is_listened_to_later(deaf: Deafness) -> None:
    deaf.trials = 2

    with listening():
        assert deaf.tried == 3


def test_a_listener_goes_on_after_any_error_and_whatever_logging_does() -> None:
    """As when credentials are fetched from a service that fails in a way of its own."""
    listener, woken = counted_listener()
    connections_of = listener.context.connections
    errors = iter([RuntimeError("no token"), psycopg.OperationalError("no session")])

    own = connections_of.own

    def fail_first(*arguments: Any) -> Any:
        if (error := next(errors, None)) is not None:
            raise error
        return own(*arguments)

    connections_of.own = fail_first
    with logging_that_raises("tenantfair.worker"):
        ended = in_background(listener.run)
        until(lambda: listener.hears.is_set() or ended.done(), "it listens")
        listener.stop()
        ended.result(timeout=LONGEST_WAIT_SECONDS)

    assert woken.acquire(blocking=False)
