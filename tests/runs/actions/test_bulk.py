"""Cancelling and retrying all runs that match: the filters, the batches, and other sessions beside them."""

import re
from contextlib import nullcontext, suppress
from datetime import datetime, timedelta
from functools import partial

import pytest
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext

from tenantfair import runs
from tenantfair.backend import for_tenant
from tenantfair.db import wakeups
from tenantfair.exceptions import InvalidOption, InvalidRun, InvalidTenant, RunNotActive
from tenantfair.models import AuditEntry, Run
from tenantfair.runs import BulkResult
from tenantfair.runs.actions import bulk
from tenantfair.tenants import tenant
from tests.support.db.rows import assert_exact, enqueue, result, sessions
from tests.support.db.threads import in_django_thread
from tests.support.factories import LONG_AGO, STATES, claim, lease_of, policy_in_force, run_in, snapshot
from tests.support.tasks import add

pytestmark = pytest.mark.django_db
committed = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(bulk, "BATCH_SIZE", 3)
    monkeypatch.setattr(bulk, "PAUSES", (0,))


@pytest.fixture
def other():
    with sessions() as connect:
        yield connect()


def some(number, state="queued", **columns):
    return [run_in(state, **columns) for _ in range(number)]


def cancelled():
    return set(Run.objects.filter(status="cancelled"))


def entries():
    return AuditEntry.objects.filter(action__endswith="_many")


@pytest.mark.parametrize(
    ("many", "one", "changed"), [(runs.cancel_many, runs.cancel, 6), (runs.retry_many, runs.retry, 2)]
)
def test_it_writes_what_the_operation_on_one_run_writes(many, one, changed):
    pairs = [(run_in(state), run_in(state, tenant_id="twin")) for state in STATES]

    assert many(tenant_id="acme") == BulkResult(matched=changed, changed=changed)

    for run, twin in pairs:
        with suppress(RunNotActive):
            one(twin.run_id)
        ours, theirs = snapshot(run), snapshot(twin)
        assert {name for name in ours if (ours[name] is None) != (theirs[name] is None)} == set()
        for name in ("status", "failures", "claim_attempts"):
            assert ours[name] == theirs[name]


@pytest.mark.parametrize("state", bulk.CANCEL.states)
def test_a_state_selects_its_runs_alone(state):
    by_state = {each: run_in(each) for each in STATES if each != "cancelled"}
    runs.cancel_many(tenant_id=runs.ALL_TENANTS, state=state)
    assert cancelled() == {by_state[state]}


@pytest.mark.parametrize(
    ("filters", "wanted"),
    [
        ({"tenant_id": 7}, {"seven"}),
        ({"tenant_id": runs.TENANTLESS}, {"tenantless"}),
        ({"task": "shop.other"}, {"task"}),
        ({"task": add, "tenant_id": "acme"}, {"plain", "mail", "old"}),
        ({"task": for_tenant(add, 7)}, {"seven"}),
        ({"queue": "mail"}, {"mail"}),
        ({"before": timedelta(days=1)}, {"old"}),
        ({"before": LONG_AGO}, set()),
        ({"state": iter(["waiting", "scheduled"])}, {"mail", "old"}),
        ({"queue": "mail", "state": "queued"}, set()),
    ],
)
def test_a_run_must_match_every_filter(filters, wanted):
    named = {
        "plain": run_in("queued"),
        "seven": run_in("queued", tenant_id="7"),
        "tenantless": run_in("queued", tenant_id=None),
        "task": run_in("queued", task_path="shop.other"),
        "mail": run_in("waiting", queue_name="mail"),
        "old": run_in("scheduled", enqueued_at=LONG_AGO),
    }
    runs.cancel_many(**{"tenant_id": runs.ALL_TENANTS, **filters})
    assert cancelled() == {named[name] for name in wanted}


@pytest.mark.parametrize(("many", "state"), [(runs.cancel_many, "queued"), (runs.retry_many, "failed")])
@pytest.mark.parametrize("named", [{}, {"tenant_id": None}, {"task": add.using(tenant=None)}])
@pytest.mark.parametrize("around", [nullcontext, partial(tenant, "acme")])
def test_without_a_tenant_nothing_is_selected_whoever_calls(many, state, named, around):
    for tenant_id in ("acme", "globex", None):
        run_in(state, tenant_id=tenant_id, task_path=add.module_path)

    with around():
        with pytest.raises(InvalidTenant, match="ALL_TENANTS"):
            many(**{"task": add, **named})

        assert many(task=add.using(tenant="globex")).changed == 1
        assert many(task=add, tenant_id=runs.ALL_TENANTS).changed == 2


def test_a_project_without_tenants_names_none(settings):
    run_in("queued", tenant_id=None)
    settings.TENANTFAIR = settings.TENANTFAIR | {"TENANT_MODE": "single"}

    assert runs.cancel_many(state="queued").changed == 1


@pytest.mark.parametrize(
    ("many", "arguments", "error", "said"),
    [
        (runs.cancel_many, {}, InvalidRun, "give a filter"),
        (runs.retry_many, {"dry_run": True}, InvalidRun, "give a filter"),
        (runs.cancel_many, {"tenant_id": ""}, InvalidTenant, "not empty"),
        (runs.cancel_many, {"state": "busy"}, InvalidRun, "not a state; choose from running, due"),
        (runs.cancel_many, {"state": ["queued", "failed"]}, InvalidRun, "cannot cancel a failed run"),
        (runs.retry_many, {"state": "queued"}, InvalidRun, "cannot retry a queued run"),
        (runs.cancel_many, {"state": []}, InvalidRun, "empty"),
        (runs.cancel_many, {"task": ""}, InvalidRun, "dotted path"),
        (runs.cancel_many, {"task": add.func}, InvalidRun, "dotted path"),
        (runs.cancel_many, {"queue": "a\0"}, InvalidRun, "queue"),
        (runs.cancel_many, {"before": datetime.max}, InvalidRun, "aware"),
        (runs.cancel_many, {"before": -timedelta(1)}, InvalidRun, "before"),
        (runs.cancel_many, {"tenant_id": "acme", "progress": True}, InvalidRun, "callable"),
        (runs.cancel_many, {"tenant_id": "acme", "actor": ""}, InvalidOption, "actor"),
    ],
)
def test_a_bad_filter_or_none_is_refused(many, arguments, error, said):
    run_in("queued")
    with pytest.raises(error, match=said):
        many(**{"tenant_id": runs.ALL_TENANTS, **arguments})
    assert not cancelled()
    assert not entries()


def test_a_failed_run_whose_key_is_taken_is_skipped_and_a_dry_run_predicts_it():
    run_in("queued", unique_key="taken")
    run_in("failed", unique_key="taken")
    oldest, *_ = some(5, "failed", unique_key="shared")
    others = [run_in("poisoned", unique_key="own"), run_in("failed", unique_key="taken", tenant_id="b")]
    expected = BulkResult(matched=8, changed=3, key_taken=5)

    assert runs.retry_many(tenant_id=runs.ALL_TENANTS, task=add, dry_run=True) == expected
    assert not entries()
    assert runs.retry_many(tenant_id=runs.ALL_TENANTS, task=add) == expected

    assert {runs.get(run.run_id).state for run in (oldest, *others)} == {"queued"}


def test_it_ends_although_runs_keep_arriving_and_failing_again():
    some(7, "failed")

    def fail_again(_):
        Run.objects.update(status="failed", wake_at=None, finished_at=LONG_AGO)
        some(4, "failed")

    assert runs.retry_many(tenant_id="acme", progress=fail_again) == BulkResult(matched=7, changed=7)


def test_a_run_that_stops_matching_is_left_alone():
    policy_in_force()
    some(4)
    leases = []

    done = runs.cancel_many(
        tenant_id=runs.ALL_TENANTS,
        state="queued",
        progress=lambda _: leases or leases.extend(claim(1).leases),
    )

    assert done == BulkResult(matched=4, changed=3)
    assert runs.get(leases[0].run_id).state == "claimed"


def test_a_running_run_loses_its_lease_and_workers_are_woken(monkeypatch):
    lease, woken = lease_of(run_in("claimed")), []
    monkeypatch.setattr(wakeups, "request", woken.append)
    runs.cancel_many(tenant_id="acme")
    assert woken == ["default"]
    assert not runs.finish([runs.Completed(lease, 1)])


def test_a_limit_stops_the_work_and_the_next_call_gets_past_skipped_runs():
    run_in("queued", unique_key="k")
    some(2, "failed", unique_key="k")
    some(2, "failed")
    chosen = Run.objects.annotate(derived=runs.STATE_EXPRESSION).filter(derived="failed").distinct()

    first = bulk.change_all(bulk.RETRY, chosen, limit=2)

    assert (first.changed, first.key_taken) == (0, 2)
    assert bulk.change_all(bulk.RETRY, chosen, limit=2, after=first.last_id) == BulkResult(
        matched=2, changed=2
    )


def test_a_batch_finds_its_runs_by_primary_key_whatever_the_statistics_say():
    with connection.cursor() as cursor:
        cursor.execute("ANALYZE tenantfair_run")
        some(3, "waiting")
        with CaptureQueriesContext(connection) as queries:
            runs.cancel_many(tenant_id="acme", state="waiting")
        statements = [query["sql"] for query in queries if "= ANY(" in query["sql"]]
        assert len(statements) == 2
        cursor.execute("SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off")
        for statement in statements:
            cursor.execute(f"EXPLAIN {statement}")
            assert re.findall(r"Scan using (\w+)", str(cursor.fetchall())) == ["tenantfair_run_pkey"]


def test_an_action_on_one_tenant_is_one_entry():
    some(7, args=["secret"])
    runs.cancel_many(tenant_id="acme", task=add, actor="ada")
    assert list(entries().values_list("actor", "action", "scope_key", "before", "after")) == [
        (
            "ada",
            "cancel_many",
            "acme",
            {"task": add.module_path},
            {"matched": 7, "changed": 7, "locked": 0, "key_taken": 0},
        )
    ]


def test_each_tenant_sees_its_own_part_of_a_wider_action():
    some(4, tenant_id="a")
    some(3, tenant_id="b")
    run_in("completed", tenant_id="untouched")
    bulk.change_all(bulk.CANCEL, Run.objects.all(), filters={"queue": "default", "search": "b"})

    whole = entries().get(scope_key=None)
    assert whole.after["changed"] == 7
    assert {part.scope_key: (part.before, part.after) for part in entries().exclude(pk=whole.pk)} == {
        tenant: ({"queue": "default"}, {"changed": changed, "part_of": str(whole.pk)})
        for tenant, changed in (("a", 4), ("b", 3))
    }


@committed
def test_a_failure_in_a_batch_keeps_the_earlier_batches_and_a_true_count(other, monkeypatch):
    some(7)
    write = bulk.History.write

    def interrupted(history, totals, tenants):
        write(history, totals, tenants)
        if totals.changed > 3:
            raise KeyboardInterrupt

    monkeypatch.setattr(bulk.History, "write", interrupted)
    with pytest.raises(KeyboardInterrupt):
        runs.cancel_many(tenant_id="acme")

    assert len(cancelled()) == entries().get().after["changed"] == 3
    assert_exact(other)


@committed
def test_inside_a_transaction_it_rolls_back_with_it():
    some(4)
    with transaction.atomic():
        assert runs.cancel_many(tenant_id="acme").changed == 4
        transaction.set_rollback(True)
    assert not cancelled()
    assert not entries()


@committed
@pytest.mark.parametrize("released", [True, False])
def test_a_locked_run_is_skipped_and_tried_again(other, released):
    held, *_ = some(5)
    other.execute("BEGIN")
    other.execute("SELECT FROM tenantfair_run WHERE id = %s FOR UPDATE", [held.pk])

    def release(done):
        if released and done.changed == 4:
            other.execute("ROLLBACK")

    done = runs.cancel_many(tenant_id="acme", progress=release)

    assert done == BulkResult(matched=5, changed=4 + released, locked=1 - released)
    assert entries().get().after["locked"] == done.locked


@pytest.mark.slow
@committed
def test_a_tenant_whose_count_is_locked_holds_back_no_other(other):
    run_in("queued", tenant_id="held")
    free = some(2)
    other.execute("BEGIN")
    other.execute("SELECT FROM tenantfair_schedule WHERE scope_key = 'held' FOR UPDATE")

    assert runs.cancel_many(tenant_id=runs.ALL_TENANTS, task=add) == BulkResult(
        matched=3, changed=2, locked=1
    )

    assert cancelled() == set(free)
    assert {entry.scope_key: entry.after["changed"] for entry in entries()} == {None: 2, "acme": 2}


@committed
def test_a_key_that_is_taken_during_the_batch_skips_only_its_run(other, monkeypatch):
    run_in("failed", unique_key="k")
    run_in("failed")
    find_runs = bulk.unique_keys.find_runs

    def taken_after_the_check(alias, keys):
        found = find_runs(alias, keys)
        if keys and not found:
            result(in_django_thread(lambda: run_in("queued", unique_key="k")))
        return found

    monkeypatch.setattr(bulk.unique_keys, "find_runs", taken_after_the_check)

    assert runs.retry_many(tenant_id="acme") == BulkResult(matched=2, changed=1, key_taken=1)
    assert_exact(other)


@committed
def test_other_tenants_are_served_in_the_middle_of_every_batch(other, monkeypatch):
    policy_in_force()
    enqueue(other, "flood", 9)
    enqueue(other, "quiet", 30)
    write, served = bulk.History.write, []

    def serve():
        leases = [lease for lease in claim(2).leases if lease.tenant_id == "quiet"]
        return len(runs.finish([runs.Completed(lease, None) for lease in leases]))

    def with_the_batch_open(history, totals, tenants):
        write(history, totals, tenants)
        served.append(result(in_django_thread(serve)))

    monkeypatch.setattr(bulk.History, "write", with_the_batch_open)

    assert runs.cancel_many(tenant_id="flood") == BulkResult(matched=9, changed=9)
    assert len(served) == 3
    assert all(served)
    assert_exact(other)


@pytest.mark.parametrize("limit", [None, 2])
@pytest.mark.parametrize("transition", [bulk.CANCEL, bulk.RETRY], ids=["cancel", "retry"])
def test_no_completed_run_is_read_even_if_the_statistics_know_of_none(transition, limit):
    with connection.cursor() as cursor:
        cursor.execute(
            "INSERT INTO tenantfair_run (task_path, status, finished_at)"
            " SELECT 't', 'failed', now() FROM generate_series(1, 300)"
        )
        cursor.execute(
            "INSERT INTO tenantfair_run (task_path, wake_at) SELECT 't', now() FROM generate_series(1, 300)"
        )
        cursor.execute("ANALYZE tenantfair_run")
    Run.objects.update(status="completed", wake_at=None, finished_at=LONG_AGO)
    some(3, "claimed")
    some(3, "failed")
    read = (
        "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables"
        " WHERE relid = 'tenantfair_run'::regclass"
    )

    with connection.cursor() as cursor:
        cursor.execute(read)
        (before,) = cursor.fetchone()
        found = bulk.change_all(transition, Run.objects.all(), limit=limit, dry_run=True)
        cursor.execute(read)
        (after,) = cursor.fetchone()

    assert found.matched == (limit or 3)
    assert after - before < 50
