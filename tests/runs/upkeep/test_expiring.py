"""A run that has not started in time is cancelled, is never called, and uses up no rate."""

from datetime import UTC, datetime, timedelta

import pytest
from django.db import IntegrityError, connection, transaction
from django.db.models import F
from django.utils import timezone

from tenantfair import doctor, metrics, periodic, policy, runs
from tenantfair.backend import for_tenant, task_options
from tenantfair.claim import claim_due
from tenantfair.compat import InvalidTask, task
from tenantfair.db import Database
from tenantfair.exceptions import InvalidRun, RunExpired, RunNotActive
from tenantfair.execution import execute
from tenantfair.models import Partition, PeriodicTask, Run
from tenantfair.runs import NewRun
from tenantfair.runs.successors import follow_ups
from tenantfair.runs.upkeep import expiring
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tenantfair.worker.task_processes.isolator import Isolator
from tests.certify.scene import certified
from tests.moving.support import ids_on, move, move_until
from tests.runs.successors.test_follow_ups import ERROR, claim, records
from tests.support.db.rows import connect
from tests.support.factories import policy_in_force
from tests.support.worker_parts import run_until_idle, running, until, worker_context

pytestmark = pytest.mark.django_db(transaction=True)

DATABASE = Database("default")
PAST = datetime(2020, 1, 1, tzinfo=UTC)
HOUR = timedelta(hours=1)
EXPIRED = "tenantfair_expired_runs_total", ()
CALLS = []


@task
def notify(name=""):
    CALLS.append(name)


@task
async def notify_async():
    CALLS.append("async")


@task_options(expires=HOUR)
@task
def fresh():
    CALLS.append("fresh")


@task_options(unique_key=lambda: "k", expires=HOUR)
@task
def keyed():
    CALLS.append("keyed")


@task_options(unique_key=lambda name: "k", debounce=0)
@task
def debounced(name):
    CALLS.append(name)


@pytest.fixture(autouse=True)
def _policy():
    CALLS.clear()
    policy.synchronize()


def enqueue(name="", tenant_id="acme", **options):
    return runs.enqueue(notify, args=[name], tenant_id=tenant_id, **options)


def backlog(tenant, number):
    runs.enqueue_many([NewRun(task=notify, tenant_id=tenant, expires=PAST)] * number)


def has_expired(run_id):
    run = runs.get(run_id)
    classes = [error["exception_class_path"] for error in run.errors[-1:]]
    never_started = (run.started_at, run.last_attempted_at, run.worker_ids) == (None, None, [])
    return (run.state, classes, never_started) == ("cancelled", ["tenantfair.exceptions.RunExpired"], True)


def two_hours_pass():
    times = ("expires_at", "started_at", "wake_at", "claimed_at")
    Run.objects.update(**{name: F(name) - 2 * HOUR for name in times})


def work():
    """Claim and execute until nothing is granted, without a sweep."""
    while leases := claim():
        runs.finish([execute(lease) for lease in leases])


def sweep():
    sum(expiring.expire_in_batches(DATABASE))


def unfinished(tenant):
    return Run.objects.filter(scope_key=tenant, finished_at=None).count()


# The enqueue

WAYS = {
    "one": lambda **options: runs.enqueue(fresh, tenant_id="acme", **options),
    "many": lambda **options: runs.enqueue_many([NewRun(task=fresh, tenant_id="acme", **options)])[0],
    "keyed": lambda **options: runs.enqueue(fresh, tenant_id="acme", unique_key="k", **options),
}


@pytest.mark.parametrize("way", WAYS.values(), ids=WAYS)
@pytest.mark.parametrize(
    ("options", "lifetime"),
    [
        ({}, HOUR),
        ({"expires": 1.5, "run_after": 5 * HOUR}, timedelta(seconds=1.5)),
        ({"expires": 2 * HOUR, "run_after": PAST}, 2 * HOUR),
        ({"expires": PAST + 3 * HOUR, "run_after": PAST}, 3 * HOUR),
    ],
)
def test_expiry_is_a_time_or_counts_from_the_due_time(way, options, lifetime):
    run = runs.get(way(**options))
    assert run.expires_at - run.wake_at == lifetime


def test_django_tasks_and_ticks_take_the_tasks_expiry():
    result = for_tenant(fresh, "acme").enqueue()
    PeriodicTask.objects.create(tenant="acme", name="n", task=fresh.module_path, every=60)
    periodic.fire_due(using="default", now=timezone.now() + HOUR)
    assert [run.expires_at - run.wake_at for run in Run.objects.all()] == [HOUR, HOUR]

    two_hours_pass()
    drain()
    result.refresh()
    assert [error.exception_class for error in result.errors] == [RunExpired]


@pytest.mark.parametrize(
    "bad", [0, -1, True, "soon", float("nan"), timedelta(days=366), datetime(2030, 1, 1)]
)
def test_an_expiry_that_cannot_work_is_refused(bad):
    with pytest.raises(InvalidTask, match="expires"):
        task_options(expires=bad)
    with pytest.raises(InvalidRun, match="expires"):
        enqueue(expires=bad)


def test_an_expiry_after_the_last_year_is_refused():
    with pytest.raises(InvalidRun, match="9999"):
        enqueue(run_after=datetime(9999, 12, 31, 23, tzinfo=UTC), expires=2 * HOUR)


# The claim


@pytest.mark.parametrize("rated", ["acme", "parent"])
def test_a_claim_that_comes_before_the_sweep_spends_no_token_and_is_certified(rated):
    policy.configure("acme", parent="parent" if rated == "parent" else None)
    policy.configure(rated, rate="1/h", burst=2)
    late = [enqueue("late", expires=PAST) for _ in range(5)]
    for name in "abc":
        enqueue(name, expires=HOUR)

    assert certified(work).violations == []
    assert CALLS == ["a", "b"]
    assert all(map(has_expired, late))
    assert not doctor.examine("default").findings


def test_the_fifo_engine_does_not_call_a_late_run(settings):
    settings.TENANTFAIR = {"ENGINE": "fifo", "TENANT_MODE": "none"}
    policy_in_force(admission_mode="legacy")
    late, _ = enqueue("late", None, expires=PAST), enqueue("in time", None, expires=HOUR)
    work()
    assert (has_expired(late), CALLS) == (True, ["in time"])


@pytest.mark.parametrize("event_loop", [False, True])
def test_a_worker_cancels_the_late_runs_that_it_claims(monkeypatch, event_loop):
    monkeypatch.setattr("tenantfair.runs.upkeep.passes.PASSES", ())
    before = metrics.snapshot().get(EXPIRED, 0)
    late = [runs.enqueue(each, tenant_id="acme", expires=PAST) for each in (notify, notify_async)]
    run_until_idle(event_loop=event_loop)
    assert (all(map(has_expired, late)), CALLS) == (True, [])
    assert metrics.snapshot()[EXPIRED] == before + 2


def test_a_late_run_gets_no_process():
    enqueue(expires=PAST)
    isolator = Isolator(worker_context().config)
    isolator.use(object())
    restart = claim()[0]._replace(work_class="expired", attempt=2)
    assert (isolator.wants(restart), isolator.wants(restart._replace(is_late=False))) == (False, True)


def test_a_late_run_whose_worker_dies_is_still_not_called():
    run_id = enqueue(expires=PAST)
    claim()
    two_hours_pass()
    work()
    assert (has_expired(run_id), CALLS) == (True, [])


# What counts as a start

STARTED = {
    "a retry": lambda lease: runs.Retry(lease, ERROR, timedelta(0)),
    "a snooze": lambda lease: runs.Snoozed(lease, delay=timedelta(0)),
    "a yield": runs.Yielded,
    "a crash": lambda lease: runs.Crashed(lease, ERROR),
    "an outage": lambda lease: runs.Released(lease, started=False, interrupted=True),
    "a lost worker": lambda lease: None,
}
NOT_STARTED = {
    "given back": lambda lease: runs.Released(lease, started=False),
    "claimed ahead": lambda lease: runs.Released(lease, started=False, requeue=True),
    "abandoned": lambda lease: runs.Abandoned(lease, "unknown"),
}


@pytest.mark.parametrize("finder", [work, drain])
@pytest.mark.parametrize("case", [*STARTED, *NOT_STARTED])
def test_only_a_run_that_has_started_goes_on(case, finder):
    run_id = enqueue(expires=HOUR)
    runs.finish(list(filter(None, map((STARTED | NOT_STARTED)[case], claim()))))
    two_hours_pass()
    finder()
    assert (has_expired(run_id), CALLS) == ((False, [""]) if case in STARTED else (True, []))


def test_a_failed_run_can_be_retried_after_its_time_and_an_expired_one_cannot():
    failed = enqueue("failed", expires=HOUR)
    runs.finish([runs.Failed(lease, ERROR) for lease in claim()])
    expired = enqueue("expired", expires=HOUR)
    two_hours_pass()
    runs.retry(failed)
    drain()
    assert CALLS == ["failed"]
    with pytest.raises(RunNotActive):
        runs.retry(expired)


# The sweep


@pytest.mark.slow
def test_ten_thousand_runs_expire_at_a_rate_of_one_a_minute():
    policy.configure("acme", rate="1/m")
    backlog("acme", 10_000)
    assert drain() == []
    assert (unfinished("acme"), Partition.objects.get(pk="acme").bucket_empty_at) == (0, None)
    assert runs.prune(older_than=timedelta(0)).deleted == 10_000


def test_drain_lets_time_pass_for_expiry():
    policy.configure("acme", rate="1/m")
    last = [enqueue(name, expires=90) for name in "abc"][-1]
    Run.objects.update(expires_at=timezone.now() + timedelta(seconds=90))
    drain(now=HOUR)
    assert (CALLS, has_expired(last)) == (["a", "b"], True)


def test_a_worker_sweeps_paused_tenants_and_runs_that_are_not_due():
    policy.pause("acme")
    late = [enqueue(expires=PAST), enqueue(tenant_id=runs.TENANTLESS, run_after=HOUR, expires=PAST)]
    in_time = enqueue(expires=HOUR)
    with running(Worker(interval=0.05, listen=False)):
        until(lambda: all(map(has_expired, late)), "the runs have expired")
    assert runs.get(in_time).state == "queued"


def test_every_tenant_has_a_batch_before_any_has_two(monkeypatch):
    monkeypatch.setattr(expiring, "_BATCH_RUNS", 3)
    monkeypatch.setattr(expiring, "_PAGE_TENANTS", 2)
    for tenant, number in {"a": 7, "ab": 1, "c": 2}.items():
        backlog(tenant, number)
    enqueue(tenant_id="b", expires=HOUR)
    assert list(filter(None, expiring.expire_in_batches(DATABASE))) == [3, 1, 2, 3, 1]


def test_the_sweep_passes_locked_runs_and_counts():
    locked = enqueue(tenant_id="b", expires=PAST)
    for tenant in "abc":
        backlog(tenant, 2)
    with connect() as other, other.transaction():
        other.execute("SELECT FROM tenantfair_run WHERE run_id = %s FOR UPDATE", [locked])
        other.execute("SELECT FROM tenantfair_schedule WHERE scope_key = 'a' FOR UPDATE")
        sum(expiring.expire_in_batches(DATABASE))
        assert list(map(unfinished, "abc")) == [2, 1, 0]
    assert sum(expiring.expire_in_batches(DATABASE)) == 3


def test_a_tenant_that_the_projects_constraint_refuses_delays_no_other():
    backlog("a", 1)
    backlog("b", 1)
    with transaction.atomic():
        connection.cursor().execute(
            "ALTER TABLE tenantfair_run ADD CHECK (tenant_id <> 'a' OR finished_at IS NULL)"
        )
        with pytest.raises(IntegrityError):
            sum(expiring.expire_in_batches(DATABASE))
        assert list(map(unfinished, "ab")) == [1, 0]
        transaction.set_rollback(True)


@pytest.mark.slow
def test_a_frozen_run_expires_on_the_target_of_its_move(east):
    run_id = enqueue(expires=PAST)
    move_until("_deliver")
    assert sum(expiring.expire_in_batches(DATABASE)) == 0
    move()
    assert ids_on(east) == [run_id]
    drain()
    assert has_expired(run_id)


@pytest.mark.parametrize("finder", [work, drain])
def test_an_expired_member_counts_as_cancelled(finder):
    member, report = NewRun(task=notify, expires=PAST), NewRun(task=notify, args=["report"], expires=HOUR)
    batch_id = runs.enqueue_batch([member], then=[NewRun(task=fresh)], on_failure=report, tenant_id="acme")
    finder()
    batch = runs.get_batch(batch_id)
    assert (batch.state, batch.cancelled, CALLS) == ("failed", 1, ["report"])


# With a unique key


@pytest.mark.parametrize("finder", [work, sweep, drain])
def test_an_enqueue_does_not_expire_with_the_run_that_absorbed_it(finder):
    first = enqueue("first", unique_key="k", expires=PAST)
    assert enqueue("second", unique_key="k", expires=HOUR) == first
    finder()
    drain()
    assert (has_expired(first), CALLS) == (True, ["second"])


def test_an_enqueue_that_meets_a_late_lease_is_followed_up():
    enqueue("first", unique_key="k", expires=PAST)
    (lease,) = claim_due(1).leases
    enqueue("second", unique_key="k")
    runs.finish([execute(lease)])
    drain()
    assert CALLS == ["second"]


@pytest.mark.parametrize(("later", "hours"), [(HOUR, 2), (3 * HOUR, 3), (None, None)])
def test_a_run_expires_with_the_last_enqueue_that_it_stands_for(later, hours):
    first = enqueue(unique_key="k", expires=2 * HOUR)
    enqueue(unique_key="k", expires=later)
    follow_ups.create_all(DATABASE)
    run = runs.get(first)
    assert (run.expires_at and (run.expires_at - run.wake_at) // HOUR, records()) == (hours, 0)


@pytest.mark.parametrize("of", [notify, debounced], ids=["keyed", "debounced"])
@pytest.mark.parametrize(("later", "calls"), [(HOUR, []), (3 * HOUR, ["first"]), (None, ["first"])])
def test_a_claim_that_is_given_back_keeps_the_expiry_of_the_enqueues_that_it_saw(of, later, calls):
    for name, expires in (("first", HOUR), ("second", later), ("third", HOUR)):
        runs.enqueue(of, args=[name], tenant_id="acme", unique_key="k", expires=expires)
    runs.finish([runs.Released(lease, started=False) for lease in claim()])
    assert records() == 0
    two_hours_pass()
    drain()
    assert calls == CALLS


def one_by_one(new_runs):
    with transaction.atomic():
        for each in new_runs:
            runs.enqueue_many([each])


@pytest.mark.parametrize("way", [one_by_one, runs.enqueue_many])
@pytest.mark.parametrize("of", [notify, debounced], ids=["keyed", "debounced"])
@pytest.mark.parametrize("last", [HOUR, None])
def test_of_one_transactions_enqueues_the_one_that_expires_last_counts(way, of, last):
    expiries = {"first": PAST, "second": PAST + HOUR, "in time": last, "fourth": PAST + 2 * HOUR}
    way(
        NewRun(task=of, args=[name], tenant_id="acme", unique_key="k", expires=expiries[name])
        for name in expiries
    )
    drain()
    assert (CALLS, records()) == (["in time"], 0)


def test_a_cancel_withdraws_a_debounced_enqueue_that_expires_later():
    with transaction.atomic():
        for expires in (HOUR, 2 * HOUR):
            run_id = runs.enqueue(debounced, args=[""], tenant_id="acme", expires=expires)
        runs.cancel(run_id)
    assert drain() == []


def test_a_tick_does_not_expire_with_the_run_that_absorbed_it():
    first = runs.enqueue(keyed, tenant_id="acme", expires=PAST)
    PeriodicTask.objects.create(tenant="acme", name="n", task=keyed.module_path, every=60)
    periodic.fire_due(using="default", now=timezone.now() + HOUR)
    drain(now=2 * HOUR)
    assert (has_expired(first), CALLS) == (True, ["keyed"])
