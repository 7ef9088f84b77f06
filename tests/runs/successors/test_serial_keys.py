"""A tenant's runs with one serial key run one at a time, in order, and none is dropped."""

from datetime import timedelta

import psycopg
import pytest
from django.core.management import call_command
from django.db import connection, transaction
from django.db.models import F
from django.urls import reverse
from django.utils import timezone

from tenantfair import doctor, monitoring, policy, runs, task
from tenantfair.admin.runs import actions
from tenantfair.claim import claim_due, handovers
from tenantfair.compat import InvalidTask
from tenantfair.db import Database
from tenantfair.exceptions import BacklogFull, InvalidRun
from tenantfair.models import AuditEntry, Partition, PeriodicTask, Run
from tenantfair.monitoring.findings import find
from tenantfair.runs import NewRun
from tenantfair.runs.actions import bulk
from tenantfair.testing import drain
from tests.support.admin_pages import person, run_url, runs_url
from tests.support.db.rows import connect, in_background, result, until_blocked
from tests.support.factories import LONG_AGO, worker_status
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

DATABASE = Database("default")
ERROR = {"exception_class_path": "builtins.ValueError", "traceback": "no"}
HOUR = timedelta(hours=1)
INSERT = (
    "INSERT INTO tenantfair_run (tenant_id, task_path, status, serial_key)"
    " VALUES ('acme', 'tests.support.tasks.echo', 'waiting', 'k') RETURNING run_id"
)
CALLS = []


@task(serial_key=lambda key, name="": key)
def deliver(key, name=""):
    CALLS.append(name)


@pytest.fixture(autouse=True)
def _policy():
    CALLS.clear()
    policy.synchronize()


def enqueue(key="k", tenant="acme", **options):
    return runs.enqueue(echo, tenant_id=tenant, serial_key=key, **options)


def claim():
    return list(claim_due(10).leases)


def started():
    return [lease.run_id for lease in claim()]


def complete(lease):
    return runs.finish([runs.Completed(lease, None)])


def upkeep(now=None):
    list(handovers.pass_on_in_batches(DATABASE, now))


def poison(run_id):
    Run.objects.filter(run_id=run_id).update(claim_attempts=99)
    assert [run.run_id for run in claim_due(10).poisoned] == [run_id]


# Enqueuing


def test_every_way_to_enqueue_joins_the_same_line():
    def new(name):
        return NewRun.of(deliver.using(tenant="acme"), 7, name)

    deliver.using(tenant="acme").enqueue(7, "task")
    runs.enqueue(deliver, args=["ignored", "argument"], tenant_id="acme", serial_key="7")
    runs.enqueue_many([new("copy"), NewRun(task=echo, tenant_id="acme"), new("copy again")])
    runs.enqueue_many([NewRun(task=echo, tenant_id="acme", unique_key="u"), new("beside a unique key")])

    assert Run.objects.filter(serial_key="7", status="waiting").count() == 4
    drain()
    assert CALLS == ["task", "argument", "copy", "copy again", "beside a unique key"]


def test_drain_passes_keys_on_inside_a_tests_transaction():
    with transaction.atomic():
        for name in "abc":
            deliver.using(tenant="acme").enqueue("k", name)
        drain()
        assert CALLS == ["a", "b", "c"]


def test_tasks_share_a_key_and_other_keys_and_tenants_go_on():
    first = enqueue()
    deliver.using(tenant="acme").enqueue("k")
    others = [enqueue("other"), enqueue(tenant="globex"), enqueue(tenant=runs.TENANTLESS), enqueue(None)]
    assert set(started()) == {first, *others}


def test_a_priority_does_not_reorder_a_key():
    ids = [enqueue(priority=priority) for priority in (-5, 0, 100)]
    assert [outcome.lease.run_id for outcome in drain()] == ids


@pytest.mark.parametrize("earlier", [1, 3])
def test_a_clock_that_is_set_back_does_not_reorder_a_key(earlier):
    ids = [enqueue() for _ in range(earlier)]
    Run.objects.update(enqueued_at=F("enqueued_at") + HOUR)
    new = NewRun(task=echo, tenant_id="acme", serial_key="k")
    ids += [enqueue(), *runs.enqueue_many([new, new])]
    ids += runs.enqueue_many([new, NewRun(task=echo, tenant_id="acme", unique_key="u", run_after=HOUR)])[:1]
    (holder,) = claim()
    runs.interrupt(holder.run_id)
    complete(holder)
    assert [outcome.lease.run_id for outcome in drain()] == ids


def test_runs_behind_use_no_slot_token_or_turn():
    policy.put_override("acme", 2)
    policy.configure("acme", rate="1/h", burst=2)
    enqueue()
    claim(), claim()
    for _ in range(5):
        enqueue()
    assert claim_due(10).call.inspections == 0
    assert [enqueue("other")] == started()


def test_the_next_run_keeps_its_place_before_the_tenants_later_flood():
    policy.put_override("acme", 1)
    ids = [enqueue(), enqueue(), enqueue(None), enqueue(None)]
    assert [outcome.lease.run_id for outcome in drain()] == ids


def test_a_flood_of_keys_is_passed_on_in_steps_with_one_nudge_each():
    runs.enqueue_many(NewRun(task=echo, tenant_id="acme", serial_key=key) for key in range(1150))
    assert Run.objects.filter(status="waiting").count() == 150
    upkeep()
    assert not Run.objects.filter(status="waiting").exists()
    assert len(DATABASE.raw("TABLE tenantfair_nudge")) == 3


def test_a_key_is_passed_on_in_a_group_and_with_immediate_constraints():
    policy.configure("acme", parent="holding")
    with transaction.atomic():
        DATABASE.raw("SET CONSTRAINTS ALL IMMEDIATE")
        first, second, third = enqueue(), enqueue(), enqueue()
        runs.cancel(first)
    assert [outcome.lease.run_id for outcome in drain()] == [second, third]
    assert not doctor.examine().findings


def test_runs_behind_count_towards_the_quota():
    policy.configure("acme", max_backlog=2)
    enqueue(), enqueue()
    with pytest.raises(BacklogFull):
        enqueue()


@pytest.mark.parametrize(
    "options",
    [
        *({"serial_key": key} for key in ("", "a\0", "a\tb", "x" * 256, 1.5, True, b"k", ["k"])),
        {"serial_key": "k", "run_after": "1m"},
        {"serial_key": "k", "unique_key": "u"},
    ],
)
def test_a_bad_key_or_combination_writes_nothing(options):
    with pytest.raises(InvalidRun, match="serial_key"):
        runs.enqueue_many([NewRun(task=echo, tenant_id="a"), NewRun(task=echo, tenant_id="a", **options)])
    assert not Run.objects.exists()


@pytest.mark.parametrize(
    "options", [{"serial_key": "k"}, {"serial_key": str, "unique_key": str, "debounce": 1}]
)
def test_a_task_with_a_bad_key_is_refused_where_it_is_defined(options):
    with pytest.raises(InvalidTask, match="serial_key"):
        task(**options)(deliver.func)


@pytest.mark.parametrize("place", ["members", "then", "on_failure"])
def test_a_batch_refuses_a_key(place):
    keyed = NewRun.of(deliver, "k")
    parts = {"members": [NewRun(task=echo)], place: keyed if place == "on_failure" else [keyed]}
    with pytest.raises(InvalidRun, match="serial_key"):
        runs.enqueue_batch(parts.pop("members"), tenant_id="acme", **parts)
    assert not Run.objects.exists()


def test_ticks_line_up_behind_a_slow_holder():
    enqueue()
    (holder,) = claim()
    runs.finish([runs.Waiting(holder)])
    PeriodicTask.objects.create(tenant="acme", name="n", task=deliver.module_path, args=["k"], every=60)
    assert drain(now="2m") == drain(now="4m") == []

    runs.cancel(holder.run_id)
    first, second = (outcome.lease.tick for outcome in drain())
    assert first < second


# Commits that overlap


@pytest.mark.parametrize("other", [INSERT, "DELETE FROM tenantfair_run WHERE serial_key = 'k'"])
@pytest.mark.parametrize("enqueue_commits_first", [True, False])
def test_of_two_commits_the_later_sees_the_earlier(other, enqueue_commits_first):
    enqueue(None, run_after=HOUR) if other == INSERT else enqueue()
    with connect() as one, connect() as two, connect() as observer:
        for session, statement in ((one, INSERT), (two, other)):
            session.execute("BEGIN")
            session.execute(statement)
        first, second = (one, two) if enqueue_commits_first else (two, one)
        first.execute("SELECT tenantfair_fold()")
        commit = in_background(second.execute, "COMMIT")
        until_blocked(observer, second)
        first.execute("COMMIT")
        result(commit)
    assert len(started()) == 1


def test_a_commit_that_leaves_the_count_as_it_is_still_locks_it():
    enqueue(None)
    with connect() as one, connect() as two:
        one.execute(f"BEGIN; DELETE FROM tenantfair_run; {INSERT}; SELECT tenantfair_fold()")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            two.execute("SELECT FROM tenantfair_schedule FOR NO KEY UPDATE NOWAIT")


def test_an_open_enqueue_holds_nothing_up_and_does_not_take_the_key_by_its_age():
    with connect() as session, session.transaction():
        (older,) = session.execute(INSERT).fetchone()
        enqueue()
        (holder,) = claim()
    assert started() == []
    complete(holder)
    assert started() == [older]


def test_a_locked_next_run_is_neither_waited_for_nor_overtaken():
    _, second, _ = enqueue(), enqueue(), enqueue()
    (holder,) = claim()
    with connect() as session, session.transaction():
        session.execute("SELECT FROM tenantfair_run WHERE run_id = %s FOR UPDATE", [second])
        assert complete(holder)
        upkeep()
        assert started() == []
        assert not doctor.examine().findings
    upkeep()
    assert started() == [second]


# Ends


@pytest.mark.parametrize(
    "outcome",
    [
        lambda lease: runs.Retry(lease, ERROR, HOUR),
        lambda lease: runs.Snoozed(lease, delay=HOUR),
        lambda lease: runs.Waiting(lease, delay=HOUR),
        lambda lease: runs.Crashed(lease, ERROR),
        lambda lease: runs.Abandoned(lease, "unknown"),
        runs.Waiting,
        runs.Yielded,
    ],
)
def test_a_run_that_goes_on_keeps_its_key(outcome):
    first, _ = enqueue(), enqueue()
    runs.finish([outcome(*claim())])
    runs.interrupt(first)
    assert started() == [first]


def test_a_run_of_a_paused_task_keeps_its_key():
    policy.pause_task(deliver.module_path)
    deliver.using(tenant="acme").enqueue("k")
    enqueue()
    assert drain() == []
    policy.resume_task(deliver.module_path)
    assert [each.lease.task_path for each in drain()] == [deliver.module_path, echo.module_path]


def test_a_run_that_is_taken_over_keeps_its_key():
    first, _ = enqueue(), enqueue()
    (lost,) = claim()
    Run.objects.filter(run_id=first).update(claimed_at=LONG_AGO)
    assert started() == [first]
    assert not complete(lost)
    assert started() == []


@pytest.mark.parametrize(
    "retry", [runs.retry, lambda _: runs.retry_many(tenant_id=runs.ALL_TENANTS, serial_key="k")]
)
def test_the_next_run_follows_a_failure_and_a_retry_waits_behind_it(retry):
    first, second, _ = enqueue(), enqueue(), enqueue()
    runs.finish([runs.Failed(*claim(), ERROR)])
    (holder,) = claim()
    retry(first)
    assert (holder.run_id, started()) == (second, [])
    complete(holder)
    assert started() == [first]


def test_the_next_run_follows_an_expiry_that_a_claim_or_the_upkeep_finds():
    *_, last = enqueue(expires=LONG_AGO), enqueue(expires=LONG_AGO), enqueue(expires=LONG_AGO), enqueue()
    runs.finish([runs.Expired(*claim())])
    assert [outcome.lease.run_id for outcome in drain()] == [last]


@pytest.mark.parametrize("end", [runs.cancel, lambda run_id: Run.objects.filter(run_id=run_id).delete()])
def test_a_cancelled_run_keeps_its_key_until_its_task_has_stopped(end):
    first = enqueue()
    (holder,) = claim()
    end(first)
    second = enqueue()
    upkeep()
    assert (started(), runs.explain(second).in_front) == ([], first)

    assert not complete(holder)
    upkeep()
    assert started() == [second]


@pytest.mark.parametrize("has_worker", [True, False])
def test_an_interrupted_attempt_keeps_its_key_until_it_has_stopped(has_worker):
    ids = [enqueue(), enqueue()]
    (holder,) = claim()
    runs.interrupt(holder.run_id)
    upkeep()
    assert (started(), runs.explain(ids[1]).in_front) == ([], holder.run_id)
    assert not doctor.examine().findings

    complete(holder) if has_worker else upkeep(timezone.now() + HOUR)
    assert [outcome.lease.run_id for outcome in drain()] == ids


def test_the_key_of_a_cancelled_run_without_a_worker_is_free_after_its_lease():
    first, second = enqueue(), enqueue()
    claim()
    runs.cancel(first)
    upkeep(timezone.now() + HOUR)
    assert started() == [second]


def test_an_open_handover_does_not_bring_a_removed_tenant_back():
    first, _ = enqueue(), enqueue()
    claim()
    runs.cancel(first)
    assert runs.remove_tenant("acme").removed
    upkeep(timezone.now() + HOUR)
    assert not Partition.objects.exists()
    assert not DATABASE.raw("TABLE tenantfair_handover")


def test_a_signal_or_an_interrupt_wakes_no_run_behind():
    _, second = enqueue(), enqueue()
    (holder,) = claim()
    assert runs.signal(second, "go").state == runs.interrupt(second).state == "waiting"
    assert started() == []
    complete(holder)
    assert [lease.signals for lease in claim()] == [["go"]]


def test_passing_a_key_on_reads_no_more_behind_a_long_line():
    def entries_read(key, length):
        runs.enqueue_many([NewRun(task=echo, tenant_id="acme", serial_key=key)] * length)
        (holder,) = (lease for lease in claim() if runs.get(lease.run_id).serial_key == key)
        read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname ~ 'fair_run'"
        with transaction.atomic():
            complete(holder)
            [(before,)] = DATABASE.raw(read)
            DATABASE.execute("fold_counts")
            return DATABASE.raw(read)[0][0] - before

    assert 0 < entries_read("short", 10) < 20
    assert entries_read("long", 3000) < 20


# Operators


def cancel_in_the_admins_pages():
    browser, url = (
        person("view_run", "cancel_run"),
        reverse("admin:tenantfair_run_cancel_matching") + "?scope=acme",
    )
    page = browser.get(url)
    while page.status_code == 200:
        page = browser.post(url, page.context["fields"])


def cancel_chosen_in_the_admin():
    chosen = list(Run.objects.values_list("pk", flat=True))
    form = {"action": actions.CANCEL.name, "_selected_action": chosen, "post": "yes"}
    person("view_run", "cancel_run").post(runs_url(), form)


@pytest.mark.parametrize(
    "cancel",
    [
        lambda: runs.cancel_many(tenant_id=runs.ALL_TENANTS, serial_key="k"),
        lambda: runs.cancel_many(tenant_id="acme"),
        lambda: runs.cancel_many(tenant_id=runs.ALL_TENANTS, task=echo),
        lambda: call_command("tenantfair_cancel", "--serial-key=k", "--noinput"),
        lambda: runs.remove_tenant("acme"),
        cancel_in_the_admins_pages,
        cancel_chosen_in_the_admin,
    ],
)
def test_cancelling_a_backlog_passes_its_key_to_none_of_it(monkeypatch, cancel):
    monkeypatch.setattr(bulk, "BATCH_SIZE", 1)
    monkeypatch.setattr(actions, "RUNS_PER_REQUEST", 2)
    # The holder has neither the lowest id nor the highest.
    failed, holder, *_ = (enqueue() for _ in range(5))
    runs.finish([runs.Failed(*claim(), ERROR)])
    runs.retry(failed)
    holders = set()

    def watch(execute, sql, *rest):
        if sql.startswith("UPDATE"):
            holders.update(Run.objects.filter(status="running").values_list("run_id", flat=True))
        return execute(sql, *rest)

    with connection.execute_wrapper(watch):
        cancel()
    assert (holders, Run.objects.filter(finished_at=None).count()) == ({holder}, 0)


@pytest.mark.parametrize("name", ["serial_key", "unique_key"])
def test_cancelling_by_key_does_not_read_the_tenants_other_keys(name):
    runs.enqueue_many(NewRun(task=echo, tenant_id="acme", **{name: key}) for key in 2 * [*range(500)])
    DATABASE.raw("ANALYZE tenantfair_run")
    read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname ~ 'fair_run'"
    with transaction.atomic():
        [(before,)] = DATABASE.raw(read)
        assert runs.cancel_many(tenant_id="acme", **{name: 7}).changed
        assert DATABASE.raw(read)[0][0] - before < 100


def test_cancel_many_and_its_command_select_by_key_and_keep_it_out_of_the_history():
    enqueue("secret"), enqueue("secret"), enqueue("secret", "globex")
    kept = enqueue("secret:2")
    assert runs.cancel_many(tenant_id="acme", serial_key="secret").changed == 2
    call_command("tenantfair_cancel", "--serial-key=secret", "--noinput")
    assert started() == [kept]
    assert "secret" not in str(list(AuditEntry.objects.values()))


def test_the_admin_names_the_run_in_front_and_lists_a_key():
    first, second, _ = enqueue("secret"), enqueue("secret"), enqueue("secret:2")
    url, browser = (
        run_url(Run.objects.get(run_id=second).pk),
        person("view_run", "view_payload", "signal_run"),
    )

    page = browser.get(url).text
    assert f"The run {first} is in front of it." in page
    assert ("waiting for its key" in page, "Send a signal" in page) == (True, False)
    assert "scope=acme&amp;key=secret" in page
    listed = browser.get(runs_url() + "?scope=acme&key=secret").context["cl"].result_list
    assert {run.run_id for run in listed} == {first, second}
    assert len(browser.get(runs_url() + "?q=secret").context["cl"].result_list) == 3

    without_payloads = person("view_run", name="support")
    assert "secret" not in without_payloads.get(url).text
    assert without_payloads.get(runs_url() + "?key=secret").status_code == 403


def test_a_poisoned_run_keeps_its_key_and_is_reported_with_the_number_behind_it():
    first, second, _ = enqueue(), enqueue(), enqueue()
    poison(first)

    assert (started(), runs.explain(second).in_front, runs.explain(first).behind) == ([], first, 2)
    assert runs.explain_tenant("acme").in_front == first
    (problem,) = find(monitoring.Figures("default"), kinds=["runs_poisoned"])
    assert problem.message.endswith("Runs that wait for their serial keys: 2.")
    runs.retry(first)
    assert started() == [first]


def test_the_wait_for_a_key_is_no_stall_and_no_wait_for_a_worker():
    worker_status()
    enqueue(), enqueue()
    (holder,) = claim()
    Run.objects.update(enqueued_at=F("enqueued_at") - HOUR)
    assert list(monitoring.worst_waits()) == ["behind_key"]

    complete(holder)
    (wait,) = monitoring.Figures("default").waits()
    assert not doctor.examine().findings
    (lease,) = claim()
    assert wait.since == lease.key_held_since
    assert lease.waited == pytest.approx((lease.claimed_at - wait.since).total_seconds(), abs=1e-3)


def test_a_handover_that_becomes_due_does_not_wait_for_another_tenants_backlog(monkeypatch):
    monkeypatch.setattr(handovers, "_BATCH_KEYS", 1)

    def cancel_holders(tenant, keys):
        for key in 2 * keys:
            enqueue(key, tenant)
        for lease in claim():
            if lease.tenant_id == tenant:
                runs.cancel(lease.run_id)

    policy.put_override("acme", 10)
    cancel_holders("acme", "abc")
    steps = handovers.pass_on_in_batches(DATABASE, timezone.now() + HOUR)
    next(steps)
    cancel_holders("globex", "a")
    list(steps)

    holders = Run.objects.filter(finished_at=None, key_held_since__isnull=False).order_by("key_held_since")
    assert [run.tenant_id for run in holders] == ["acme", "globex", "acme", "acme"]
