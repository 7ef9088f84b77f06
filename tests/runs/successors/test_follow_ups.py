"""An enqueue that an unstarted run absorbs is followed by a start after its commit."""

from __future__ import annotations

from contextlib import contextmanager
from datetime import timedelta
from itertools import islice
from queue import Queue
from uuid import uuid4

import pytest
from django.core.management import call_command
from django.db import ProgrammingError, connection, transaction
from django.utils import timezone

from tenantfair import doctor, policy, runs
from tenantfair.claim import claim_due
from tenantfair.compat import task
from tenantfair.db import Database
from tenantfair.models import Partition, Run
from tenantfair.runs import NewRun
from tenantfair.runs.successors import follow_ups
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.support.db.rows import connect, result
from tests.support.db.threads import in_django_thread
from tests.support.tasks import add
from tests.support.worker_parts import run_until_idle, running, until

pytestmark = pytest.mark.django_db(transaction=True)

DATABASE = Database("default")
ERROR = {"exception_class_path": "builtins.ValueError", "traceback": ""}


@task
def enqueues_itself():
    with transaction.atomic():
        runs.enqueue(enqueues_itself, tenant_id="acme", unique_key="k")


@task
def commits():
    COMMIT.pop()()


COMMIT = []


@pytest.fixture(autouse=True)
def _policy():
    policy.synchronize()


def enqueue(number=1, key="k", **options):
    return runs.enqueue(add, args=[number], unique_key=key, **{"tenant_id": "acme"} | options)


@contextmanager
def request(work, *, first=""):
    """Do `work` in another thread's transaction, which commits at the end of the block, or when told to."""
    returned, may_commit = Queue(), Queue()

    def run():
        with transaction.atomic():
            if first:
                connection.cursor().execute(first)
            returned.put(work())
            may_commit.get(timeout=60)

    def commit():
        may_commit.put(None)
        result(future)

    future = in_django_thread(run)
    try:
        yield returned.get(timeout=30), commit
    finally:
        commit()


def started():
    """Run all that is due, and return the first argument of each start."""
    return [outcome.lease.args[0] for outcome in drain()]


def claim():
    return list(claim_due(10).leases)


def complete(leases):
    runs.finish([runs.Completed(lease=lease, result=None) for lease in leases])


def records():
    return DATABASE.raw("SELECT count(*) FROM tenantfair_absorbed")[0][0]


def fail(run_id):
    runs.finish([runs.Failed(lease=lease, error=ERROR) for lease in claim()])


def fail_and_retry(run_id):
    fail(run_id)
    runs.retry(run_id)


def complete_and_prune(run_id):
    drain()
    assert runs.prune(older_than=timedelta(0)).deleted == 1


@pytest.mark.parametrize(
    ("meanwhile", "expected"),
    [
        (lambda run_id: None, [1]),
        (lambda run_id: drain(), [2]),
        (runs.cancel, [2]),
        (fail, [2]),
        (fail_and_retry, [1]),
        (complete_and_prune, [2]),
        (lambda run_id: (drain(), enqueue(3)), [3]),
        (lambda run_id: runs.remove_tenant("acme"), [2]),
    ],
    ids=["nothing", "completed", "cancelled", "failed", "retried", "pruned", "enqueued again", "removed"],
)
def test_one_start_follows_the_commit_whatever_became_of_the_run(meanwhile, expected):
    first = enqueue(1)
    with request(lambda: enqueue(2)) as (returned, _):
        meanwhile(first)

    assert (returned, started(), records()) == (first, expected, 0)
    assert not doctor.examine("default").findings


@pytest.mark.parametrize(
    "first",
    [
        "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
        "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE",
        "SET CONSTRAINTS ALL IMMEDIATE",
    ],
)
def test_the_open_transaction_holds_up_no_run_and_still_commits(first):
    enqueue(1), enqueue(3, key=None)
    with request(lambda: enqueue(2), first=first):
        assert started() == [1, 3]
    assert started() == [2]


def test_the_fifo_engine_follows_up_too(settings):
    call_command("flush", interactive=False)
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    enqueue(1, tenant_id=None)
    with request(lambda: enqueue(2, tenant_id=None)):
        assert started() == [1]
    assert started() == [2]


def test_the_follow_up_waits_for_the_running_run_and_serves_all_who_missed_it():
    enqueue(1)
    with request(lambda: enqueue(2)), request(lambda: enqueue(3)):
        leases = claim()
    assert started() == []
    complete(leases)
    assert started() == [2]


def test_a_claim_after_the_commit_needs_no_follow_up():
    enqueue(1), enqueue(2)
    complete(claim())
    assert (records(), started()) == (0, [])


def test_a_run_that_waits_for_its_retry_counts_as_unstarted():
    enqueue(1)
    runs.finish([runs.Retry(lease=claim()[0], error=ERROR, delay=timedelta(0))])
    with request(lambda: enqueue(2)):
        assert started() == [1]
    assert started() == [2]


def test_the_follow_up_is_the_run_that_the_enqueue_would_have_created():
    options = {"args": ['a"\\\n%s', {"b": None}], "run_after": timedelta(days=2), "priority": 3}
    given, first = uuid4(), enqueue()
    with request(lambda: runs.enqueue(add, tenant_id="acme", unique_key="k", run_id=given, **options)):
        drain()
    assert follow_ups.create_all(DATABASE) == 1
    runs.enqueue(add, tenant_id="acme", unique_key="plain", **options)

    follow_up, plain = Run.objects.exclude(run_id=first).order_by("pk").values()
    different = {name for name in plain if plain[name] != follow_up[name]}
    assert different == {"id", "run_id", "unique_key", "enqueued_at", "updated_at", "wake_at"}
    assert follow_up["wake_at"] - follow_up["enqueued_at"] == timedelta(days=2)
    assert (follow_up["unique_key"], runs.get(first).state) == ("k", "completed")


def test_a_pause_holds_the_follow_up():
    enqueue(1)
    with request(lambda: enqueue(2)):
        drain()
        policy.pause("acme")
    assert started() == []
    policy.resume("acme")
    assert started() == [2]


def test_an_enqueue_that_is_rolled_back_to_a_savepoint_leaves_nothing():
    def work():
        with transaction.atomic():
            enqueue(2), enqueue(2, "other")
            transaction.set_rollback(True)
        enqueue(3, "other")

    enqueue(1), enqueue(1, "other")
    with request(work):
        drain()
    assert started() == [3]


def test_a_batch_is_followed_up_in_its_order_for_every_tenant():
    def batch(offset):
        return runs.enqueue_many(
            NewRun(task=add, args=[offset + key], tenant_id=f"t{key // 250}", unique_key=key)
            for key in range(600)
        )

    batch(0)
    with request(lambda: (batch(1000), batch(2000))):
        for tenant in ("t0", "t1", "t2"):
            runs.cancel_many(tenant_id=tenant)

    assert (records(), follow_ups.create_all(DATABASE)) == (600, 600)
    queued = Run.objects.filter(finished_at=None).order_by("tenant_id", "pk").values_list("args", flat=True)
    assert [args[0] for args in queued] == list(range(1000, 1600))


def test_tenants_take_turns_and_a_follow_up_that_becomes_due_joins_them(monkeypatch):
    monkeypatch.setattr(follow_ups, "_BATCH", 2)
    new = [NewRun(task=add, args=[1], tenant_id=name, unique_key=key) for key, name in enumerate("aaaaaabc")]
    runs.enqueue_many(new)
    with request(lambda: runs.enqueue_many(new)):
        runs.cancel_many(tenant_id="a"), runs.cancel_many(tenant_id="b")
        (under_way,) = claim_due(1).leases

    steps = follow_ups.create_in_batches(DATABASE)
    assert list(islice(steps, 2)) == [2, 1]
    runs.finish([runs.Completed(under_way, None)])
    list(steps)

    created = Run.objects.filter(finished_at=None).order_by("pk")
    assert "".join(created.values_list("tenant_id", flat=True)) == "aabaacaa"


def test_a_pass_ends_though_records_keep_coming():
    enqueue(), enqueue()
    steps = 0
    for _ in islice(follow_ups.create_in_batches(DATABASE), 5):
        steps += 1
        enqueue()
    assert steps == 1


def test_a_task_that_enqueues_its_own_key_runs_once():
    runs.enqueue(enqueues_itself, tenant_id="acme", unique_key="k")
    assert len(drain()) == 1


@pytest.mark.parametrize(
    "withdraw",
    [
        runs.cancel,
        lambda run_id: runs.cancel_many(tenant_id="acme"),
        lambda run_id: runs.remove_tenant("acme"),
        lambda run_id: Run.objects.all().delete(),
    ],
)
def test_a_cancel_withdraws_earlier_enqueues_and_those_of_its_own_transaction(withdraw):
    enqueue(1), enqueue(2)
    with transaction.atomic():
        withdraw(enqueue(3))
    assert started() == []


@pytest.mark.parametrize(
    "remove", [lambda: runs.remove_tenant("acme"), lambda: call_command("flush", interactive=False)]
)
def test_a_follow_up_does_not_bring_back_what_was_removed(remove):
    enqueue(1)
    with request(lambda: enqueue(2)):
        drain()
    remove()
    assert (started(), Partition.objects.count()) == ([], 0)


def test_a_run_that_is_far_from_due_does_not_collect_records():
    enqueue(run_after=timezone.now() + timedelta(days=1)), enqueue(), enqueue()
    assert (records(), follow_ups.create_all(DATABASE), records()) == (2, 0, 0)


@pytest.mark.parametrize(
    ("obstacle", "removal"),
    [
        (
            "BEGIN; INSERT INTO tenantfair_run (tenant_id, task_path, unique_key, wake_at)"
            f" VALUES ('acme', '{add.module_path}', 'k', now())",
            "ROLLBACK",
        ),
        ("BEGIN; SELECT FROM tenantfair_schedule WHERE scope_key = 'acme' FOR UPDATE", "ROLLBACK"),
        (
            "ALTER TABLE tenantfair_run ADD CONSTRAINT own CHECK (args <> '[2]')",
            "ALTER TABLE tenantfair_run DROP CONSTRAINT own",
        ),
    ],
    ids=["key", "count", "constraint"],
)
def test_a_follow_up_that_is_blocked_comes_later_and_delays_no_other(obstacle, removal):
    enqueue(1), enqueue(1, tenant_id="globex")
    with request(lambda: (enqueue(2), enqueue(3, tenant_id="globex"))):
        drain()
    with connect() as session:
        session.execute(obstacle)
        try:
            assert started() == [3]
        finally:
            session.execute(removal)
    assert started() == [2]


def test_a_role_needs_the_right_to_enqueue_and_no_other():
    enqueue(1)
    DATABASE.raw("CREATE ROLE tf_web; GRANT SELECT, INSERT ON tenantfair_run TO tf_web")
    try:
        with request(lambda: enqueue(2), first="SET LOCAL ROLE tf_web"):
            drain()
        DATABASE.raw("REVOKE INSERT ON tenantfair_run FROM tf_web; SET ROLE tf_web")
        assert follow_ups.create_all(DATABASE) == 1
        with pytest.raises(ProgrammingError, match="permission denied"):
            DATABASE.raw("SELECT tenantfair_absorb('[]')")
    finally:
        DATABASE.raw("RESET ROLE; DROP OWNED BY tf_web; DROP ROLE tf_web")


def completed():
    return Run.objects.filter(status="completed", unique_key="k").count()


def test_a_worker_follows_up_by_itself():
    enqueue(1)
    with request(lambda: enqueue(2)) as (_, commit), running(Worker(interval=0.05)):
        until(lambda: completed() == 1, "the run completes")
        commit()
        until(lambda: completed() == 2, "its follow-up completes")


def test_a_batch_worker_runs_the_follow_up_before_it_ends():
    enqueue(1)
    runs.enqueue(commits, tenant_id="acme")
    with request(lambda: enqueue(2)) as (_, commit):
        COMMIT.append(commit)
        assert run_until_idle(concurrency=1) == 0
    assert completed() == 2
