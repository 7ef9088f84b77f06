"""Many enqueues of a debounced task give one call, and a commit during the call gives one more after it."""

import asyncio
import pickle
from datetime import timedelta

import pytest
from django.db import connection, transaction
from django.db.models import F
from django.utils import timezone

from tenantfair import doctor, periodic, policy, runs
from tenantfair.backend import for_tenant, task_options
from tenantfair.compat import InvalidTask, TaskResultStatus, task
from tenantfair.db import Database
from tenantfair.models import PeriodicTask, Run
from tenantfair.runs import NewRun
from tenantfair.runs.successors import follow_ups
from tenantfair.testing import assert_enqueued, drain
from tenantfair.worker import Worker
from tests.moving.support import claim as claim_on
from tests.moving.support import complete as complete_on
from tests.moving.support import ids_on, move
from tests.runs.successors.test_follow_ups import ERROR, claim, complete, records, request
from tests.support.db.many_databases import PLACED
from tests.support.db.rows import connect
from tests.support.worker_parts import GATES, running, until

pytestmark = pytest.mark.django_db(transaction=True)

DATABASE = Database("default")
HOUR = timedelta(hours=1)


@task_options(unique_key=lambda number, key="k": key, debounce=HOUR)
@task
def reindex(number, key="k"):
    return number


@task_options(unique_key=lambda number: "k", debounce=0)
@task
def at_once(number):
    if str(number).startswith("debounced"):
        GATES[f"{number} started"].set()
        GATES.wait(number)


@task_options(unique_key=lambda number: "k", debounce=0)
@task
async def on_the_loop(number):
    await asyncio.to_thread(at_once.func, number)


@task_options(unique_key=lambda left: "k", debounce=HOUR)
@task
def again(left):
    if left:
        again.enqueue(left - 1)


@pytest.fixture(autouse=True)
def _policy():
    policy.synchronize()


def enqueue(number, of=at_once, **options):
    return runs.enqueue(of, args=[number], **{"tenant_id": "acme"} | options)


def called(now=None):
    return [outcome.lease.args[0] for outcome in drain(now=now)]


@pytest.mark.slow
def test_a_hundred_enqueues_give_one_call_after_the_delay():
    assert len({for_tenant(reindex, "acme").enqueue(number).id for number in range(100)}) == 1
    run = Run.objects.get()
    assert (run.wake_at - run.enqueued_at, called()) == (HOUR, [])
    assert (called(5 * HOUR), records()) == ([0], 0)


def test_ten_thousand_enqueues_cost_one_row_and_one_token():
    policy.configure("acme", rate="1/h", burst=2)
    with transaction.atomic():
        enqueue(0)
        runs.enqueue_many(NewRun(task=at_once, args=[n], tenant_id="acme") for n in range(10_000))
    assert (Run.objects.count(), records()) == (1, 0)
    enqueue("other", unique_key="other")
    assert called() == [0, "other"]


def test_each_tenant_and_key_has_its_own_call_and_a_run_without_a_key_is_not_debounced():
    wanted = [("acme", "a"), ("acme", "b"), ("globex", "a"), ("acme", None), ("acme", None), ("acme", "a")]
    runs.enqueue_many(NewRun(task=reindex, args=[n, key], tenant_id=t) for n, (t, key) in enumerate(wanted))
    assert (called(), sorted(called(2 * HOUR))) == ([3, 4], [0, 1, 2])


def test_a_steady_stream_gives_one_call_in_each_delay():
    calls = []
    for number in range(12):
        enqueue(number, reindex)
        Run.objects.update(wake_at=F("wake_at") - HOUR / 4)
        calls += called()
    assert calls == [0, 4, 8]


@pytest.mark.parametrize("end", [runs.Completed, runs.Failed])
def test_enqueues_during_the_call_wait_as_one_record_and_give_one_more_call(end):
    first = enqueue(0)
    (lease,) = claim()
    assert {enqueue(number) for number in (1, 2, 3)} == {first}
    assert (called(), records(), Run.objects.count()) == ([], 1, 1)
    runs.finish([end(lease, ERROR)])
    assert called() == [1]


@pytest.mark.parametrize("is_first", [False, True])
def test_an_open_transaction_holds_up_no_call_and_its_commit_gives_one_more(is_first):
    if not is_first:
        enqueue(0)
    with request(lambda: enqueue("late")):
        enqueue(0)
        (lease,) = claim()
    assert called() == []
    complete([lease])
    assert called() == ["late"]


def test_of_two_runs_for_a_free_key_the_later_commit_is_superseded_and_no_failure():
    with request(lambda: for_tenant(at_once, "acme").enqueue("second")) as (second, _):
        enqueue("first")
    assert called() == ["first"]
    run = runs.get(second.id)
    assert (run.state, runs.wait(second.id, timeout=0).state, run.failures) == ("cancelled", "cancelled", 0)
    assert [error["exception_class_path"] for error in run.errors] == ["tenantfair.exceptions.RunSuperseded"]
    second.refresh()
    assert (second.status, second.errors, second.return_value) == (TaskResultStatus.SUCCESSFUL, [], None)
    assert not doctor.examine("default").findings


def test_a_role_needs_only_the_right_to_enqueue():
    DATABASE.raw("CREATE ROLE tf_debounces; GRANT SELECT, INSERT ON tenantfair_run TO tf_debounces")
    try:
        DATABASE.raw("SET ROLE tf_debounces")
        with request(lambda: enqueue("second"), first="SET LOCAL ROLE tf_debounces"):
            enqueue("first")
    finally:
        DATABASE.raw("RESET ROLE; DROP OWNED BY tf_debounces; DROP ROLE tf_debounces")
    assert called() == ["first"]


def test_an_enqueue_does_not_wait_for_a_locked_run():
    first = enqueue(0)
    with connect() as other, other.transaction():
        other.execute("UPDATE tenantfair_run SET priority = 1")
        assert enqueue(1) == first


def test_a_key_that_an_open_transaction_takes_and_gives_up_loses_no_call():
    with connect() as other, other.transaction(force_rollback=True):
        other.execute(
            "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at, unique_key)"
            " VALUES ('acme', %s, now(), 'k')",
            [at_once.module_path],
        )
        enqueue(1)
    assert called() == [1]


def test_a_commit_that_has_waited_in_vain_for_one_key_hardly_waits_for_the_others():
    DATABASE.raw(
        "CREATE FUNCTION note_wait() RETURNS trigger LANGUAGE plpgsql AS"
        " $$BEGIN NEW.args := to_jsonb(ARRAY[current_setting('lock_timeout')]); RETURN NEW; END$$;"
        "CREATE TRIGGER note_wait BEFORE UPDATE OF unique_key ON tenantfair_run"
        " FOR EACH ROW EXECUTE FUNCTION note_wait()"
    )
    try:
        with request(lambda: (enqueue(0, unique_key="held"), DATABASE.execute("take_keys"))):
            with transaction.atomic():
                before, _, after = [enqueue(0, unique_key=key) for key in ("before", "held", "after")]
            next_commit = enqueue(0)
    finally:
        DATABASE.raw("DROP FUNCTION note_wait CASCADE")
    waits = [Run.objects.get(run_id=each).args[0] for each in (before, after, next_commit)]
    assert waits == ["50ms", "1ms", "50ms"]


def test_a_snapshot_that_still_sees_a_finished_run_gets_a_call():
    first = enqueue(0)
    with transaction.atomic():
        connection.cursor().execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        with connect() as other:
            other.execute(
                "UPDATE tenantfair_run SET status = 'completed', wake_at = NULL, finished_at = now()"
            )
        assert enqueue(1) == first
    assert called() == [1]


@pytest.mark.parametrize(
    ("outcome", "calls"),
    [
        (lambda lease: runs.Retry(lease, ERROR, HOUR), [0]),
        (lambda lease: runs.Crashed(lease, ERROR), [0]),
        (lambda lease: runs.Released(lease, started=False), [0]),
        (lambda lease: runs.Snoozed(lease, delay=HOUR, state="half done"), [0, 1]),
    ],
    ids=["back-off", "crash", "given back", "saved state"],
)
def test_only_a_start_from_the_beginning_stands_for_an_enqueue(outcome, calls):
    enqueue(0)
    (lease,) = claim()
    enqueue(1)
    runs.finish([outcome(lease)])
    assert called(2 * HOUR) == calls


def test_a_run_that_is_retried_by_hand_absorbs_enqueues_again():
    first = enqueue(0)
    runs.finish([runs.Failed(lease, ERROR) for lease in claim()])
    runs.retry(first)
    assert (enqueue(1), called()) == (first, [0])


def test_enqueues_during_the_call_expire_with_the_last_of_them():
    enqueue(0)
    leases = claim()
    for number, expires in enumerate([timezone.now() - HOUR, HOUR, 0.001], 1):
        enqueue(number, expires=expires)
    follow_ups.create_all(DATABASE)
    complete(leases)
    assert called() == [2]


@pytest.mark.parametrize("undo", [runs.cancel, lambda run_id: runs.remove_tenant("acme")])
def test_a_cancel_withdraws_the_enqueues_so_far(undo):
    undo({enqueue(0), enqueue(1)}.pop())
    assert called() == []
    enqueue(2)
    assert called() == [2]


def test_a_transaction_can_take_its_run_back_and_enqueue_again():
    with transaction.atomic():
        runs.cancel(enqueue(0))
    with transaction.atomic():
        with transaction.atomic():
            enqueue(1)
            transaction.set_rollback(True)
        runs.cancel(enqueue(2))
        enqueue(3)
    assert (Run.objects.get(finished_at=None).unique_key, called()) == ("k", [3])


def test_a_pause_keeps_one_run_and_a_prune_loses_no_call():
    enqueue(0)
    leases = claim()
    enqueue(1)
    policy.pause("acme")
    complete(leases)
    runs.prune(older_than=timedelta(0))
    assert called() == []
    enqueue(2)
    policy.resume("acme")
    assert called() == [1]


@pytest.mark.django_db
def test_drain_debounces_inside_a_tests_transaction():
    for left in (2, 7, 9):
        enqueue(left, again)
    assert_enqueued(again)
    assert (called(), called(5 * HOUR)) == ([], [2, 1, 0])


def test_ticks_are_debounced():
    for name in "ab":
        PeriodicTask.objects.create(tenant="acme", name=name, task=reindex.module_path, args=[0], every=60)
    periodic.fire_due(using="default", now=timezone.now() + HOUR)
    run = Run.objects.get()
    assert (run.wake_at - run.tick, run.unique_key) == (HOUR, "k")

    Run.objects.update(wake_at=timezone.now() - HOUR)
    leases = claim()
    periodic.fire_due(using="default", now=timezone.now() + 2 * HOUR)
    complete(leases)
    assert follow_ups.create_all(DATABASE) == 1


@pytest.mark.parametrize("mapped_to_target", [False, True])
def test_an_enqueue_during_a_call_and_a_move_is_called_on_the_target_afterwards(east, mapped_to_target):
    enqueue(0)
    leases = claim_on("default")
    assert not move().moved
    PLACED["acme"] = east if mapped_to_target else "default"
    enqueue(1)
    assert called() == []
    complete_on(leases, "default")
    assert move().moved
    assert [(each.lease.args, each.lease.database) for each in drain()] == [([1], east)]
    assert ids_on("default") == []


def test_a_move_is_not_done_while_the_source_owes_a_call(east):
    enqueue(0)
    runs.finish([runs.Snoozed(lease, delay=HOUR, state="half done") for lease in claim_on("default")])
    enqueue(1)
    result = move()
    assert (result.moved, result.held, result.key_taken) == (False, False, 1)
    Run.objects.using(east).update(wake_at=timezone.now())
    complete_on(claim_on(east), east)
    assert move().moved
    assert [lease.args for lease in claim_on(east)] == [[1]]


@pytest.mark.parametrize("of", [at_once, on_the_loop], ids=["thread", "event loop"])
def test_a_worker_with_free_threads_makes_the_second_call_after_the_first(of):
    gate = f"debounced {of.name}"
    with running(Worker(concurrency=4, interval=0.05, listen=False, event_loop=of is on_the_loop)):
        enqueue(gate, of)
        GATES.wait(f"{gate} started")
        for number in range(20):
            enqueue(number, of)
        GATES[gate].set()
        until(lambda: Run.objects.filter(status="completed").count() == 2, "the second call has ended")
    first, second = Run.objects.order_by("pk")
    assert (first.finished_at <= second.started_at, records()) == (True, 0)


def test_debounce_needs_a_key_and_a_duration_and_survives_pickling():
    with pytest.raises(InvalidTask, match="debounce needs unique_key"):
        task_options(debounce=5)(task(reindex.func))
    with pytest.raises(InvalidTask, match="debounce must be seconds"):
        task_options(unique_key=str, debounce=-1)
    assert pickle.loads(pickle.dumps(for_tenant(reindex, "acme"))).options.debounce == 3600
