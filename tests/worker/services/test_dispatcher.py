"""When the dispatcher claims, how much, and for which class; on a real database, in a thread of its own."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from django.db import OperationalError

from tenantfair import claim, metrics
from tenantfair.claim import due_work_exists
from tenantfair.claim.engines import TenantFair
from tenantfair.claim.records import Answer, ClaimBatch
from tenantfair.db import wakeups
from tenantfair.exceptions import ClaimUnavailable, InactiveEngine, SchemaMismatch
from tenantfair.models import Policy, Run
from tenantfair.worker.services.dispatcher import _turns
from tests.support.db.rows import Session, sessions
from tests.support.db.threads import until_someone_waits_for
from tests.support.factories import policy_in_force, run_in
from tests.support.metrics import reset_metrics
from tests.support.worker_parts import (
    NEVER,
    DispatcherRig,
    logging_that_raises,
    until,
)

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def counting(unshared_threads) -> Iterator[None]:
    policy_in_force()
    metrics.connect()
    reset_metrics()
    yield
    reset_metrics()


def events(name: str) -> float:
    return metrics.snapshot().get(("tenantfair_worker_events_total", (("event", name),)), 0)


@pytest.fixture
def other() -> Iterator[Session]:
    with sessions() as another:
        yield another()


@pytest.fixture
def observer() -> Iterator[Session]:
    with sessions() as another:
        yield another()


class Clock:
    """Stands in for the dispatcher's `time`, and stands still unless the test moves it."""

    def __init__(self) -> None:
        self.now = 1000.0

    def monotonic(self) -> float:
        return self.now


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr("tenantfair.worker.services.dispatcher.time", clock)
    return clock


def hold_policy(session: Session) -> None:
    session.execute("BEGIN")
    session.execute("SELECT FROM tenantfair_policy FOR UPDATE")


def test_full_threads_claim_nothing_and_a_freed_one_claims_at_once() -> None:
    for _ in range(4):
        run_in("queued")

    with DispatcherRig(threads=2) as rig:
        rig.until_launched(2)
        rig.dispatcher.wake()
        rig.exit_one()
        rig.until_launched(3)

    assert rig.demands == [2, 1]


def test_any_number_of_requests_during_a_poll_are_one_more_poll(other: Session, observer: Session) -> None:
    other.execute("BEGIN")
    other.execute("LOCK TABLE tenantfair_policy IN ACCESS EXCLUSIVE MODE")

    with DispatcherRig(threads=1) as rig:
        until_someone_waits_for(other, observer)
        for _ in range(200):
            rig.dispatcher.wake()
        other.execute("ROLLBACK")
        until(lambda: events("idle") == 2, "the poll in flight and one more have ended")
        # Had there been more of them, they would all come before what this asks for.
        rig.dispatcher.wake()
        until(lambda: events("idle") >= 3, "a further request is a further poll")

    assert events("poll") == 3


def test_the_preference_alternates_with_successful_claims_of_one(other: Session) -> None:
    for _ in range(3):
        run_in("ready")
        run_in("claimed")

    with DispatcherRig(threads=1) as rig:
        rig.until_launched(1)
        rig.exit_one()
        rig.until_launched(2)
        # Neither a refusal nor a claim of two moves it on.
        hold_policy(other)
        rig.exit_one()
        until(lambda: "lock_contention" in rig.results, "a claim is refused")
        other.execute("ROLLBACK")
        rig.until_launched(3)
        rig.resize(3)
        rig.dispatcher.wake()
        rig.until_launched(5)
        ended = rig.end_tasks(3)
        rig.resize(1)
        rig.context.leases.drop(*ended)
        rig.until_launched(6)

    assert [lease.work_class for lease in rig.launched[:3]] == [
        "admitted_ready",
        "expired",
        "admitted_ready",
    ]
    assert sorted(lease.work_class for lease in rig.launched[3:5]) == ["admitted_ready", "expired"]
    assert rig.demands[-2:] == [2, 1]
    assert rig.launched[5].work_class == "expired"


def test_the_preference_alternates_through_walks_as_well() -> None:
    """Each lap is three calls, one and then two in one exchange; the third is granted something."""
    for number in range(70):
        run_in("scheduled", tenant_id=f"idle {number}")
    for _ in range(2):
        run_in("ready", tenant_id="last")
        run_in("claimed", tenant_id="last")

    with DispatcherRig(threads=1) as rig:
        rig.until_launched(1)
        rig.exit_one()
        rig.until_launched(2)
        rig.exit_one()
        rig.until_launched(3)

    assert [lease.work_class for lease in rig.launched] == ["admitted_ready", "expired", "admitted_ready"]


def test_contention_is_waited_out_and_requests_do_not_shorten_the_wait(clock: Clock) -> None:
    """At least 50 ms, then twice as long each time, up to the interval; the later half of each is jitter."""
    dispatcher = DispatcherRig(threads=1, interval=1.0).dispatcher

    pauses = []
    for _ in range(12):
        dispatcher._on_refusal(ClaimUnavailable("lock_contention", "policy_cursor"))
        dispatcher.wake()
        assert dispatcher._schedule.earliest == dispatcher._schedule.latest
        pauses.append(dispatcher._schedule.latest - clock.now)

    longest = [0.1, 0.2, 0.4, 0.8] + [1.0] * 8
    rounding = 1e-9
    assert [
        (pause, at_most)
        for pause, at_most in zip(pauses, longest, strict=True)
        if not at_most / 2 - rounding <= pause <= at_most + rounding
    ] == []


def test_claims_that_are_refused_for_more_than_5_s_are_an_error_once(
    clock: Clock, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever the reason; a claim that succeeds in between begins the count again."""
    rig = DispatcherRig(threads=1)
    claim_due = claim.claim_due

    def refuse(*_: Any, **__: Any) -> ClaimBatch:
        raise ClaimUnavailable("lock_contention", "policy_cursor")

    def alarms(*, at: float, refused: bool = True) -> list[str]:
        clock.now = 1000.0 + at
        monkeypatch.setattr(claim, "claim_due", refuse if refused else claim_due)
        caplog.clear()
        run_in("queued")
        if rig.live:
            rig.exit_one()
        rig.dispatcher._step_safely()
        assert bool(rig.live) is not refused
        return [
            record.getMessage()
            for record in caplog.records
            if (getattr(record, "event", None), record.levelname) == ("claims_refused", "ERROR")
        ]

    alarm = [
        "Claims have been refused for more than 5 s: lock_contention."
        " The database's claims are saturated, or a session holds the policy"
    ]
    assert alarms(at=0) == alarms(at=5) == []
    assert alarms(at=5.1) == alarm
    assert alarms(at=60) == []
    assert alarms(at=61, refused=False) == []
    assert alarms(at=62) == alarms(at=67) == []
    assert alarms(at=67.1) == alarm


@pytest.mark.slow
def test_a_claim_refused_by_a_held_policy_row_is_made_again_once_it_is_free(other: Session) -> None:
    run_in("queued")
    hold_policy(other)

    with DispatcherRig(threads=1) as rig:
        until(lambda: rig.results.count("lock_contention") == 2, "claims are refused")
        other.execute("ROLLBACK")
        rig.until_launched(1)

    assert set(rig.results) == {"lock_contention", "ok"}
    contentions = metrics.snapshot()["tenantfair_claim_contentions_total", (("phase", "policy_cursor"),)]
    assert contentions == rig.results.count("lock_contention")


def test_poison_is_reported_and_its_thread_is_claimed_for_at_once() -> None:
    for _ in range(3):
        run_in("queued", tenant_id="acme", claim_attempts=5)
    run_in("queued", tenant_id="globex")
    reported = []

    with DispatcherRig(
        threads=1, on_event=lambda event, **facts: reported.append((event, facts["run"].tenant_id))
    ) as rig:
        rig.until_launched(1)

    # The second claim goes on along the ring, and what it is granted takes the thread.
    assert reported == [("run_poisoned", "acme")]
    assert [lease.tenant_id for lease in rig.launched] == ["globex"]


def test_a_launch_that_failed_is_followed_by_a_pause(clock: Clock) -> None:
    """The run went back with its thread, so a claim made at once would only bring it here again."""
    run_in("queued")
    dispatcher = DispatcherRig(threads=1).dispatcher
    dispatcher._launch = lambda held: False

    dispatcher._step_safely()
    dispatcher.wake()

    assert dispatcher._schedule.earliest == dispatcher._schedule.latest
    assert clock.now + 0.05 <= dispatcher._schedule.earliest <= clock.now + 0.1


def test_an_unfilled_claim_is_followed_by_others_until_no_tenant_is_left() -> None:
    """One poll finds work behind 70 tenants that are not parked yet, which are more than two budgets."""
    for number in range(70):
        run_in("waiting", tenant_id=f"idle {number}")
    run_in("queued", tenant_id="last")

    with DispatcherRig(threads=2) as rig:
        rig.until_polled()

    assert [lease.tenant_id for lease in rig.launched] == ["last"]
    assert (events("poll"), rig.results) == (1, ["ok"] * 3)


def test_tenants_with_only_scheduled_runs_cost_no_claim() -> None:
    for number in range(70):
        run_in("scheduled", tenant_id=f"idle {number}")
    run_in("queued", tenant_id="last")

    with DispatcherRig(threads=1) as rig:
        rig.until_polled()

    assert (len(rig.launched), rig.demands) == (1, [1])


def test_a_poll_ends_when_locks_block_a_whole_lap(other: Session) -> None:
    for number in range(40):
        run_in("queued", tenant_id=f"locked {number}")
    other.execute("BEGIN")
    other.execute("SELECT FROM tenantfair_run FOR UPDATE")

    with DispatcherRig(threads=2) as rig:
        rig.until_polled()

    assert rig.launched == []
    assert 2 <= len(rig.demands) <= 3


def test_nothing_that_could_be_granted_is_no_claim() -> None:
    policy_in_force(max_active=1)
    run_in("scheduled")
    run_in("waiting")
    run_in("claimed", tenant_id="full", claimed_at="2999-01-01T00:00Z")
    run_in("queued", tenant_id="full")
    assert not due_work_exists()

    with DispatcherRig(threads=2) as rig:
        until(lambda: events("idle") == 1, "the poll ends")

    assert rig.demands == []


@pytest.mark.parametrize(
    "error",
    [None, OperationalError("away"), RuntimeError("a bug"), ClaimUnavailable("read_only_transaction")],
    ids=repr,
)
def test_no_pause_is_longer_than_the_interval(
    clock: Clock, monkeypatch: pytest.MonkeyPatch, error: Exception | None
) -> None:
    """However long the poll took, and however often it has failed."""
    dispatcher = DispatcherRig(threads=1, interval=0.5).dispatcher

    def slow(**_: Any) -> None:
        clock.now += 3
        if error is not None:
            raise error

    monkeypatch.setattr(claim, "next_claim_in", slow)
    for _ in range(8):
        dispatcher._step_safely()
        assert 0 < dispatcher._schedule.latest - clock.now <= 0.5


def test_a_policy_that_was_flushed_is_synchronised_again() -> None:
    run_in("queued")
    Policy.objects.all().delete()
    Policy.objects.create()
    rig = DispatcherRig(threads=1)
    rig.context.state.prepare = policy_in_force

    with rig:
        rig.until_launched(1)

    assert rig.results[0] in {"not_initialized", "inactive_engine"}
    assert rig.results[-1] == "ok"


def test_a_domain_of_another_engine_is_fatal() -> None:
    run_in("queued")
    Policy.objects.update(admission_mode="legacy")

    def prepare() -> None:
        raise InactiveEngine("legacy")

    rig = DispatcherRig(threads=1)
    rig.context.state.prepare = prepare
    with rig:
        until(lambda: rig.dispatcher.is_stopping, "the dispatcher gives up")

    assert isinstance(rig.context.databases.fatal, InactiveEngine)
    assert Run.objects.get().claim_token is None


def test_a_claim_function_that_answers_in_another_shape_is_fatal(monkeypatch: pytest.MonkeyPatch) -> None:
    run_in("queued")

    def another_shape(*_: Any, **__: Any) -> Any:
        return TenantFair().decode(Answer(["row_kind"], [("surprise",)]), demand=1)

    monkeypatch.setattr(claim, "claim_due", another_shape)
    rig = DispatcherRig(threads=1)
    with rig:
        until(lambda: rig.dispatcher.is_stopping, "the dispatcher gives up")

    assert isinstance(rig.context.databases.fatal, SchemaMismatch)


@pytest.mark.parametrize("error", [RuntimeError("no token"), OperationalError("no session")], ids=repr)
def test_a_dispatcher_goes_on_after_any_error_and_whatever_logging_does(
    monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    run_in("queued")
    errors = iter([error])
    claimed = claim.claim_due

    def fail_first(demand: int, **options: Any) -> ClaimBatch:
        if (first := next(errors, None)) is not None:
            raise first
        return claimed(demand, **options)

    monkeypatch.setattr(claim, "claim_due", fail_first)
    with logging_that_raises("tenantfair.worker"), DispatcherRig(threads=1) as rig:
        until(lambda: rig.launched or rig.ended, "the run is launched")

    assert len(rig.launched) == 1


def test_poison_is_reported_and_others_launched_whatever_logging_does() -> None:
    for tenant in ("acme", "globex"):
        run_in("queued", tenant_id=tenant, claim_attempts=5)
        run_in("queued", tenant_id=tenant)

    with logging_that_raises("tenantfair.worker"), DispatcherRig(threads=4) as rig:
        until(lambda: len(rig.launched) == 2 or rig.ended, "both are launched")

    assert [lease.tenant_id for lease in rig.launched] == ["acme", "globex"]


def test_a_dispatcher_is_stamped_by_answers_and_not_while_it_waits_for_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    run_in("queued")
    failures = []
    rig = DispatcherRig(threads=1, interval=0.01)

    def fail(alias: str, **_: Any) -> bool:
        failures.append(rig.dispatcher.answered_at)
        raise OperationalError("the database is away")

    rig.dispatcher.answered_at = 0.0
    with monkeypatch.context() as patch:
        patch.setattr(claim, "next_claim_in", lambda *_, **__: fail("default"))
        rig.dispatcher._step_safely()
        rig.dispatcher.wake()
        with rig:
            until(lambda: len(failures) > 3, "it has tried again and again")
    assert set(failures) == {0.0}

    answered = DispatcherRig(threads=1).dispatcher
    answered.answered_at = 0.0
    answered._poll()
    assert answered.answered_at > 0.0


def test_full_threads_end_no_row_of_failures() -> None:
    """A poll that asked nothing is no answer: the health file must not become fresh by it."""
    dispatcher = DispatcherRig(threads=0).dispatcher
    dispatcher._back_off()
    dispatcher.answered_at = 0.0

    dispatcher._step_safely()
    dispatcher.wake()
    assert dispatcher._wait()

    assert dispatcher.answered_at == 0.0


def test_a_refusal_is_an_answer() -> None:
    dispatcher = DispatcherRig(threads=1).dispatcher
    dispatcher.answered_at = 0.0

    dispatcher._on_refusal(ClaimUnavailable("lock_contention", "policy_cursor"))

    assert dispatcher.answered_at > 0.0


class Asking:
    """Counts the questions whether anything is due."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.times = 0
        ask = claim.next_claim_in

        def counted(**options: Any) -> float | None:
            self.times += 1
            return ask(**options)

        monkeypatch.setattr(claim, "next_claim_in", counted)


def test_after_a_filled_call_freed_threads_are_claimed_for_without_asking(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("tenantfair.worker.polling.MORE_SECONDS", NEVER)
    asking = Asking(monkeypatch)
    for _ in range(4):
        run_in("queued")

    with DispatcherRig(threads=2) as rig:
        rig.until_launched(2)
        rig.exit_one()
        rig.until_launched(3)
        rig.exit_one()
        rig.until_launched(4)

    assert rig.demands == [2, 1, 1]
    assert asking.times == 1


def test_after_a_call_that_was_not_filled_a_poll_asks_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tenantfair.worker.polling.MORE_SECONDS", NEVER)
    asking = Asking(monkeypatch)
    run_in("queued")

    with DispatcherRig(threads=2) as rig:
        rig.until_launched(1)
        rig.until_polled()
        called = len(rig.demands)
        rig.dispatcher.wake()
        until(lambda: asking.times == 2, "a further poll asks")

    assert len(rig.demands) == called


def test_a_filled_call_of_long_ago_says_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tenantfair.worker.polling.MORE_SECONDS", 0.0)
    asking = Asking(monkeypatch)
    for _ in range(2):
        run_in("queued")

    with DispatcherRig(threads=1) as rig:
        rig.until_polled()
        rig.exit_one()
        rig.until_launched(2)

    assert asking.times == 2


def test_threads_whose_outcome_is_being_stored_are_claimed_for_together(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("tenantfair.worker.polling.MORE_SECONDS", NEVER)
    monkeypatch.setattr("tenantfair.worker.services.dispatcher._GATHER_SECONDS", NEVER)
    for _ in range(4):
        run_in("queued")

    with DispatcherRig(threads=2) as rig:
        rig.until_polled()
        first, second = rig.end_tasks(2)
        rig.context.leases.drop(first)
        until(lambda: not rig.context.threads.wakeup.is_requested, "the next poll has begun")
        rig.context.leases.drop(second)
        rig.until_launched(4)

    assert rig.demands == [2, 2]


def test_stop_ends_the_wait_for_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tenantfair.worker.polling.MORE_SECONDS", NEVER)
    monkeypatch.setattr("tenantfair.worker.services.dispatcher._GATHER_SECONDS", NEVER)
    for _ in range(3):
        run_in("queued")

    with DispatcherRig(threads=2) as rig:
        rig.until_polled()
        rig.end_tasks(1)
        rig.exit_one()

    assert rig.demands == [2]


def test_the_dispatchers_of_one_process_ask_and_claim_in_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    asking = Asking(monkeypatch)
    run_in("queued")
    reset_metrics()

    with ExitStack() as somebody_elses_turn:
        somebody_elses_turn.enter_context(_turns["default"])
        with DispatcherRig(threads=1) as rig:
            until(metrics.snapshot, "a poll begins")
            assert (asking.times, rig.demands) == (0, [])
            somebody_elses_turn.close()
            rig.until_launched(1)

    assert (asking.times, rig.demands) == (1, [1])


def test_a_notification_is_followed_by_one_more_poll_when_its_sender_may_send_again(clock: Clock) -> None:
    dispatcher = DispatcherRig(threads=1).dispatcher
    dispatcher._step_safely()
    wakeup, began = dispatcher._wakeup, clock.now
    wakeup.changed.wait = lambda seconds: setattr(clock, "now", clock.now + max(seconds, 1e-6))
    dispatcher._schedule.latest = began + 60
    wakeup.notify()
    wakeup.notified_at = began

    polls = [clock.now - began for _ in range(3) if dispatcher._wait()]

    assert polls == pytest.approx([0, wakeups.SPACING_SECONDS, 60], abs=1e-5)


def test_the_idle_check_is_skipped_only_while_notifications_bring_work(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    dispatcher, checks, check = DispatcherRig(threads=9).dispatcher, [], claim.next_claim_in
    monkeypatch.setattr(claim, "next_claim_in", lambda **options: checks.append(1) or check(**options))

    def is_checked(*, has_work: bool, is_notified: bool = True) -> bool:
        checks.clear()
        if has_work:
            run_in("queued")
        (dispatcher._wakeup.notify if is_notified else dispatcher.wake)()
        dispatcher._wait()
        dispatcher._step_safely()
        return bool(checks)

    assert is_checked(has_work=True)
    assert not is_checked(has_work=True)
    assert is_checked(has_work=False, is_notified=False)
    assert not is_checked(has_work=False)
    assert is_checked(has_work=False)
