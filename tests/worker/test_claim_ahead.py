"""A worker claims ahead only of short runs, and a lease that waits in vain costs its run nothing."""

from dataclasses import replace
from types import SimpleNamespace
from uuid import uuid4

import pytest

from tenantfair import policy, runs
from tenantfair.claim.records import Call
from tenantfair.models import Run
from tenantfair.runs import Completed
from tenantfair.worker import EXIT_DRAINED, Worker, pacing
from tenantfair.worker.claim_ahead import ClaimAhead
from tenantfair.worker.context import Activity
from tenantfair.worker.services import completer
from tenantfair.worker.thread_pool import ThreadPool, ThreadShare
from tenantfair.worker.waiting import Wakeup
from tests.certify.scene import certified
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.factories import claimed_lease, policy_in_force, snapshot
from tests.support.worker_parts import GATES, NEVER, hold, run_until_idle, running, until, worker_context
from tests.worker import slow_tasks, worker_tasks

CLAIM, SHORT, SLOW = 0.004, 0.0002, 0.01
PROOF = 32
LATE = 0.3


@pytest.fixture
def clock():
    return SimpleNamespace(now=0.0)


def rule(clock, *, most=80, threads=None, short_runs=0, claim=CLAIM):
    ahead = ClaimAhead(most, threads or ThreadShare(ThreadPool(4, None), Wakeup()), lambda: clock.now)
    for _ in range(20):
        ahead.note_claim(Call(demand=1), claim)
    note(ahead, *[SHORT] * short_runs)
    return ahead


def note(ahead, *durations):
    for seconds in durations:
        ahead.note_run(seconds)


def leases(tenants):
    return [SimpleNamespace(lease=SimpleNamespace(tenant_id=each), token=uuid4()) for each in tenants]


class TestRule:
    @pytest.mark.parametrize(("short_runs", "demand"), [(PROOF, 0), (PROOF + 1, 5), (1000, 84)])
    def test_short_runs_raise_the_demand_up_to_a_limit(self, clock, short_runs, demand):
        assert rule(clock, short_runs=short_runs).demand == demand

    @pytest.mark.parametrize(
        ("claim", "durations"),
        [(CLAIM, [SLOW]), (CLAIM, [SHORT] * 3 + [SLOW]), (CLAIM, [SHORT] * 30 + [1.0]), (5.0, [0.02])],
    )
    def test_nothing_is_claimed_ahead_of_ordinary_tasks(self, clock, claim, durations):
        ahead = rule(clock, claim=claim)
        for seconds in durations * 100:
            note(ahead, seconds)
            assert ahead.demand == 0

    @pytest.mark.parametrize(("in_thread", "demand"), [(True, 84), (False, 0)])
    def test_only_in_a_thread_may_a_short_run_outlast_a_claim(self, clock, in_thread, demand):
        ahead = rule(clock, claim=0.001)

        for _ in range(1000):
            ahead.note_run(0.003, in_thread=in_thread)

        assert ahead.demand == demand

    def test_short_runs_on_the_reserve_do_not_count(self, clock):
        threads = ThreadShare(ThreadPool(4, None), Wakeup())
        threads.kept = 1
        threads.take(2)
        assert rule(clock, threads=threads, short_runs=1000).demand == 81
        threads.take(1)
        assert rule(clock, threads=threads, short_runs=1000).demand == 0

    def test_short_runs_before_a_pause_do_not_count(self, clock):
        ahead = rule(clock, short_runs=1000)
        clock.now = LATE
        assert ahead.demand == 0
        note(ahead, *[SHORT] * PROOF)
        assert ahead.demand == 0

    def test_leases_that_run_wait_or_are_being_stored_count_against_the_demand(self, clock):
        threads = ThreadShare(ThreadPool(4, None), Wakeup())
        ahead = rule(clock, threads=threads, short_runs=PROOF + 10)
        threads.take(4)
        ahead.add(waiting := leases("abc"))
        assert (ahead.demand, ahead.take_next()) == (7, None)

        threads.end_task("ended", had_thread=True)

        assert [ahead.take_next(), ahead.take_next()] == [waiting[0], None]
        assert (ahead.demand, threads.free, threads.reserve(256)) == (7, 0, 0)
        threads.forget(["ended"])
        assert ahead.demand == 8

    @pytest.mark.parametrize(
        ("granted", "started"),
        [("aaaaq", "aqaaa"), ("aaaaqq", "aqaaaq"), ("aaaaxyz", "axayaza"), ("ababab", "ababab")],
    )
    def test_a_quiet_tenant_passes_a_flood_and_does_not_stop_it(self, clock, granted, started):
        ahead = rule(clock, threads=ThreadShare(ThreadPool(10, None), Wakeup()))
        for held in leases(granted):
            ahead.add([held])

        assert "".join(held.lease.tenant_id for held in iter(ahead.take_next, None)) == started

    def test_fewer_are_claimed_ahead_before_they_would_be_given_back(self, clock):
        ahead = rule(clock, short_runs=PROOF + 20)
        ahead.add(leases("a"))
        before, clock.now = ahead.demand, LATE / 2

        note(ahead, SHORT)

        assert (ahead.demand, ahead.take_overdue()) == (before - 4, [])

    def test_an_overdue_lease_does_not_start_although_a_thread_is_free(self, clock):
        """As after a pause of the process, in which the run may have been cancelled or taken over."""
        ahead = rule(clock)
        ahead.add(waiting := leases("ab"))
        clock.now = LATE

        assert (ahead.take_next(), ahead.take_overdue(), len(ahead)) == (None, waiting, 0)

    @pytest.mark.parametrize("last", [((3, 90), (4, 50)), ((3, 90), (3, 90))], ids=["a lap", "no turn"])
    def test_tenants_that_have_lost_a_turn_get_one_before_more_is_claimed_ahead(self, clock, last):
        ahead = rule(clock, short_runs=1000)
        ahead.add(leases("a"))
        ahead.take_all()

        demands = []
        for before, after in [((3, 50), (3, 70)), ((3, 70), (3, 90)), last]:
            ahead.note_claim(Call(demand=4, before=before, after=after), CLAIM)
            note(ahead, *[SHORT] * 1000)
            demands.append(ahead.demand)

        assert demands == [0, 0, 84]

    @pytest.mark.parametrize(("limit", "demand"), [(84, 0), (85, 84)])
    def test_no_more_is_claimed_than_the_limit_of_tasks_lets_start(self, clock, limit, demand):
        threads = ThreadShare(ThreadPool(4, limit), Wakeup())
        assert rule(clock, threads=threads, short_runs=1000).demand == demand

    def test_it_is_off_where_a_waiting_lease_could_do_harm(self, clock):
        config = worker_context().config
        others = [
            replace(config, aliases=("default", "other")),
            replace(config, settings=replace(config.settings, lease_recovery="manual")),
            replace(config, settings=replace(config.settings, max_attempts=1)),
        ]

        demands = [rule(clock, most=each.most_ahead, short_runs=1000).demand for each in (config, *others)]

        assert demands == [84, 0, 0, 0]


@pytest.mark.django_db(transaction=True)
class TestWorker:
    """Each worker begins with five leases ahead, and they wait until the test moves the clock."""

    @pytest.fixture(autouse=True)
    def after_short_runs(self, monkeypatch, clock):
        policy_in_force()
        monkeypatch.setattr(
            "tenantfair.worker.context.ClaimAhead",
            lambda most, threads: rule(clock, most=most, threads=threads, short_runs=PROOF + 5),
        )

    @pytest.fixture
    def gate(self):
        return str(uuid4())

    def enqueue(self, gate, count):
        return [
            runs.enqueue(worker_tasks.meet, args=[f"{gate} {number}"], tenant_id="a")
            for number in range(count)
        ]

    def until_waiting(self, worker, count):
        until(lambda: worker._runtimes and len(worker._runtimes[0].context.ahead) == count, "leases wait")

    def open_all(self, gate):
        for number in range(10):
            GATES[f"{gate} {number}"].set()

    def started(self, gate):
        return [number for number in range(10) if GATES[f"{gate} {number} started"].is_set()]

    @pytest.mark.parametrize(("cap", "waiting"), [(10, 5), (3, 1)])
    @pytest.mark.usefixtures("unshared_threads")
    def test_waiting_leases_keep_the_cap_and_start_in_order_as_threads_become_free(self, gate, cap, waiting):
        policy.put_override("a", cap)
        run_ids = self.enqueue(gate, 10)

        with running(worker := Worker(concurrency=2, listen=False, interval=NEVER)):
            self.until_waiting(worker, waiting)
            until(lambda: self.started(gate) == [0, 1], "two tasks start")
            status = worker._runtimes[0].reporter._status()
            assert (status.busy, status.run_ids) == (2, run_ids[:2])
            assert Run.objects.filter(claim_token__isnull=False).count() == 2 + waiting

            GATES[f"{gate} 1"].set()
            GATES.wait(f"{gate} 2 started")
            assert self.started(gate) == [0, 1, 2]
            self.open_all(gate)
            until(lambda: not Run.objects.exclude(status="completed"), "all runs complete")

        assert [len(run.worker_ids) for run in Run.objects.all()] == [1] * 10

    @pytest.mark.parametrize("reason", ["overdue", "drain"])
    def test_leases_that_wait_in_vain_leave_their_runs_as_they_were(self, monkeypatch, gate, clock, reason):
        counted = []
        monkeypatch.setattr(Activity, "count_starts", lambda _, leases, **__: counted.append(len(leases)))
        _, *behind = self.enqueue(gate, 6)

        def rows():
            return [snapshot(run_id) | {"row version": None} for run_id in behind]

        before = rows()
        with running(worker := Worker(concurrency=1, listen=False, interval=NEVER)) as code:
            self.until_waiting(worker, 5)
            GATES.wait(f"{gate} 0 started")
            assert rows() != before
            if reason == "drain":
                worker.stop()
            else:
                clock.now = LATE
            until(lambda: rows() == before, "the runs are queued again")
            assert self.started(gate) == [0]
            self.open_all(gate)
            if reason == "drain":
                code.result(LONGEST_WAIT_SECONDS)
            else:
                until(lambda: not Run.objects.exclude(status="completed"), "all runs complete")

        assert code.result() == EXIT_DRAINED
        assert sum(counted) == (1 if reason == "drain" else 6)

    @pytest.mark.usefixtures("unshared_threads")
    def test_a_run_of_a_limited_queue_is_claimed_only_for_a_free_thread(self, gate):
        policy.limit_queue("default", cap=9)
        self.enqueue(gate, 10)

        with running(Worker(concurrency=2, listen=False, interval=NEVER)):
            until(lambda: self.started(gate) == [0, 1], "two tasks start")
            claimed = Run.objects.filter(claim_token__isnull=False).count()
            self.open_all(gate)
            until(lambda: not Run.objects.exclude(status="completed"), "all runs complete")

        assert claimed == 2

    def test_a_large_payload_is_read_only_for_a_free_thread(self, gate):
        runs.enqueue_many(
            runs.NewRun(task=worker_tasks.meet_with, args=[f"{gate} {n}", "x" * 300_000], tenant_id="a")
            for n in range(10)
        )

        with running(worker := Worker(concurrency=2, reserve=0, listen=False, interval=NEVER)):
            until(lambda: len(self.started(gate)) == 2, "two tasks start")
            self.until_waiting(worker, 5)
            waiting = [held.lease.args for _, held in worker._runtimes[0].context.ahead._waiting]
            self.open_all(gate)
            until(lambda: not Run.objects.exclude(status="completed"), "all runs complete")

        assert waiting == [None] * 5
        assert [(run.result, len(run.worker_ids)) for run in Run.objects.all()] == [(300_000, 1)] * 10

    def test_no_waiting_lease_gets_a_thread_of_the_reserve(self, gate, clock, settings):
        settings.TENANTFAIR = {"DEFAULT_MAX_ACTIVE_RUNS": 100, "SHARE": "slots"}
        self.enqueue(gate, 10)

        with running(worker := Worker(concurrency=4, listen=False, interval=NEVER)):
            self.until_waiting(worker, 5)
            until(lambda: self.started(gate) == [0, 1, 2], "three tasks start")
            quiet = runs.enqueue(worker_tasks.thread_name, tenant_id="quiet")
            clock.now = LATE
            until(lambda: runs.get(quiet).state == "completed", "the quiet tenant's run completes")
            assert self.started(gate) == [0, 1, 2]
            self.open_all(gate)

    def test_a_stage_waits_for_the_members_that_were_claimed_ahead(self, gate):
        *members, stage = (runs.NewRun(task=worker_tasks.meet, args=[f"{gate} {n}"]) for n in range(4))
        batch = runs.enqueue_batch(members, then=[stage], tenant_id="a")

        with running(worker := Worker(concurrency=1, listen=False, interval=NEVER)):
            self.until_waiting(worker, 2)
            GATES[f"{gate} 0"].set()
            until(lambda: runs.get_batch(batch).completed == 1, "the first member completes")
            assert runs.get_batch(batch).stage == 0
            self.open_all(gate)
            until(lambda: runs.get_batch(batch).state == "completed", "the batch completes")

        assert [len(run.worker_ids) for run in runs.batch_runs(batch)] == [1] * 4

    @pytest.mark.slow
    def test_a_waiting_lease_gets_the_place_of_an_abandoned_thread(self, gate, settings):
        settings.TENANTFAIR = settings.TENANTFAIR | {"STOP_GRACE": 0.1, "CANCEL_GRACE": 0.1}
        policy_in_force()
        stuck = runs.enqueue(slow_tasks.blocked, args=[gate], tenant_id="a")
        (behind,) = self.enqueue(gate, 1)
        self.open_all(gate)

        with running(worker := Worker(concurrency=1, listen=False, interval=NEVER)):
            self.until_waiting(worker, 1)
            GATES.wait(f"{gate} reached")
            runs.cancel(stuck)
            until(lambda: runs.get(behind).state == "completed", "the waiting run completes")
            assert not GATES[f"{gate} left"].is_set()
            GATES[gate].set()

    def test_a_waiting_lease_gets_the_slot_of_a_coroutine_on_the_shared_loop(self, gate):
        for number in range(3):
            runs.enqueue(worker_tasks.meet_async, args=[f"{gate} {number}"], tenant_id="a")

        with running(worker := Worker(concurrency=1, listen=False, interval=NEVER, event_loop=True)):
            self.until_waiting(worker, 2)
            GATES.wait(f"{gate} 0 started")
            assert self.started(gate) == [0]
            self.open_all(gate)
            until(lambda: not Run.objects.exclude(status="completed"), "all runs complete")

        assert [len(run.worker_ids) for run in Run.objects.all()] == [1] * 3

    def test_a_batch_ends_only_after_the_runs_that_it_has_claimed_ahead(self):
        runs.enqueue_many(
            runs.NewRun(task=worker_tasks.thread_name, tenant_id=f"t{n % 7}") for n in range(70)
        )

        assert run_until_idle(concurrency=1) == EXIT_DRAINED

        assert [(run.status, len(run.worker_ids)) for run in Run.objects.all()] == [("completed", 1)] * 70

    @pytest.mark.slow
    def test_the_certificate_holds_for_claims_ahead_and_leases_given_back(self, gate, clock):
        def play():
            self.enqueue(gate, 1)
            runs.enqueue_many(
                runs.NewRun(task=worker_tasks.thread_name, tenant_id=f"t{n % 7}") for n in range(70)
            )
            with running(worker := Worker(concurrency=1, listen=False, interval=NEVER)):
                self.until_waiting(worker, 5)
                clock.now = LATE
                self.until_waiting(worker, 0)
                self.open_all(gate)
                until(lambda: not Run.objects.exclude(status="completed"), "all runs complete")

        certificate = certified(play)

        assert (certificate.violations, certificate.holds) == ([], True)
        assert certificate.judged >= 7

    @pytest.mark.parametrize("in_hand", ["leases", "jobs"])
    @pytest.mark.parametrize(
        ("last", "count"), [("fills the batch", 32), ("is quiet", 3), ("meets a drain", 3)]
    )
    def test_outcomes_are_stored_together_while_work_is_in_hand(self, monkeypatch, in_hand, last, count):
        sizes, settle = [], runs.settle
        monkeypatch.setattr(pacing, "LONGEST_FILL_SECONDS", LONGEST_WAIT_SECONDS * 2)
        monkeypatch.setattr(runs, "settle", lambda batch, using: sizes.append(len(batch)) or settle(batch))
        context = worker_context(threads=1)
        context.connections.probe()
        storing = completer.Completer(context)
        if in_hand == "leases":
            context.ahead.add(leases("a"))
        else:
            storing.queued = lambda: pacing.Queued(1, LONGEST_WAIT_SECONDS * 2, {"default"})
        ended = in_django_thread(storing.run)
        try:
            for left in reversed(range(count)):
                held = hold(context, claimed_lease())
                held.is_quiet = not left and last == "is quiet"
                if not left and last == "meets a drain":
                    with storing._changed:  # together, or the others would be stored before it
                        context.leases.draining.set()
                        storing.put(held, Completed(held.lease, None), SHORT)
                else:
                    storing.put(held, Completed(held.lease, None), SHORT)
            until(lambda: len(context.leases) == 0, "the outcomes are stored")
        finally:
            storing.stop()
            ended.result(LONGEST_WAIT_SECONDS)

        assert sizes == [count]
