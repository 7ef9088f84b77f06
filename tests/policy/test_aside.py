"""A paused task's runs do not start, delay no other run, and follow in their order after the resume."""

from datetime import timedelta
from io import StringIO
from itertools import islice
from unittest import mock

import pytest
from django.core.management import call_command
from django.db import transaction
from django.db.models.functions import Now

from tenantfair import audit, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import InvalidOption
from tenantfair.models import AuditEntry, Partition, Policy, Run
from tenantfair.policy import aside
from tenantfair.tenants import TENANTLESS
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.certify.scene import certified
from tests.periodic.support import REPORT, report
from tests.support.factories import LONG_AGO, claim, run_in, snapshot
from tests.support.tasks import add
from tests.support.worker_parts import run_until_idle, running, until

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.usefixtures("initialised")]

DATABASE = Database("default")


def enqueue(task=report, number=1, tenant="acme", **options):
    args = [1, 2] if task is add else []
    new = [runs.NewRun(task=task, args=args, tenant_id=tenant, **options) for _ in range(number)]
    return runs.enqueue_many(new)


def started():
    return [outcome.lease.run_id for outcome in drain()]


def aside_count():
    return Run.objects.filter(aside.is_aside(REPORT)).count()


@pytest.mark.parametrize("is_paused_first", [False, True])
def test_runs_wait_for_the_resume_and_keep_their_order(monkeypatch, is_paused_first):
    monkeypatch.setattr(aside, "BATCH", 2)
    if is_paused_first:
        policy.pause_task(report)
    late, urgent = enqueue(number=3), enqueue(priority=5)
    early, other = enqueue(run_after=LONG_AGO), enqueue(add)
    if not is_paused_first:
        assert policy.pause_task(REPORT).paused_tasks == (REPORT,)
    enqueued_meanwhile = enqueue(number=3)

    assert started() == other
    assert aside_count() == 8

    assert policy.resume_task(report).paused_tasks == ()
    assert aside_count() == 0
    assert started() == urgent + early + late + enqueued_meanwhile


def test_a_backlog_that_is_paused_delays_no_other_run():
    enqueue(number=3 * aside.BATCH)
    own, others = enqueue(add), enqueue(add, tenant="globex")
    policy.configure("acme", rate="1/h")

    policy.pause_task(report)

    assert {lease.run_id for lease in claim(2).leases} == {*own, *others}


def test_a_flood_during_the_pause_takes_one_turn_and_no_token():
    policy.pause_task(report)
    policy.configure("acme", rate="1/h", burst=1)
    enqueue(number=3 * aside.BATCH)
    own = enqueue(add)

    batch = claim()
    assert (batch.leases, len(batch.set_aside)) == ([], 1)
    aside.finish(aside.set_aside_behind(DATABASE, {aside.Lane.of(*batch.set_aside)}))

    assert [lease.run_id for lease in claim().leases] == own
    assert claim().call.outcomes == 0
    assert Partition.objects.get().admission_epoch == 2


@pytest.mark.parametrize("limited", ["acme", "parent", "default"])
@pytest.mark.parametrize("owner", ["acme", "parent"])
def test_the_token_goes_to_the_next_run_and_the_rate_holds(limited, owner):
    policy.configure("acme", parent="parent")
    if limited == "default":
        Policy.objects.update(rate="1/h", rate_micros=3600 * 10**6, burst=2)
    else:
        policy.configure(owner if limited == "acme" else limited, rate="1/h", burst=2)
    policy.pause_task(report)

    def play():
        own = enqueue(add, number=3, tenant=owner)
        enqueue(number=5, priority=5, tenant=owner)
        leases = []
        while (batch := claim(5)).call.outcomes:
            leases += batch.leases
        assert [lease.run_id for lease in leases] == own[:2]

    certificate = certified(play)
    assert (certificate.violations, certificate.peaks[owner].admitted) == ([], 2)
    call_command("tenantfair_doctor", stdout=StringIO())


@pytest.mark.parametrize("state", ["ready", "claimed"])
def test_a_run_that_was_admitted_earlier_gives_no_token_back(state):
    policy.pause_task(report)
    run = run_in(state, task_path=REPORT)
    policy.configure(run.tenant_id, rate="1/h", burst=1)
    Partition.objects.update(bucket_empty_at=Now())
    enqueue(add, tenant=run.tenant_id)

    assert (len(claim().set_aside), claim().leases) == (1, [])


def test_a_worker_uses_the_token_at_once():
    policy.pause_task(report)
    policy.configure("acme", rate="1/h", burst=1)
    enqueue(priority=5)
    (own,) = enqueue(add)

    with running(Worker(interval=600)):
        until(lambda: runs.get(own).state == "completed", "the other run completes")


@pytest.mark.parametrize("state", ["queued", "ready", "claimed"])
def test_a_claim_that_meets_one_leaves_its_attempts_as_they_were_and_frees_its_slot(state):
    policy.pause_task(report)
    run = run_in(state, task_path=REPORT)
    before = snapshot(run)

    assert claim().leases == []

    after = snapshot(run)
    assert aside_count() == 1
    assert (after["tenant_admitted_at"], after["claim_token"]) == (None, None)
    kept = ("claim_attempts", "failures", "worker_ids", "errors")
    assert [after[name] for name in kept] == [before[name] for name in kept]
    policy.resume_task(report)
    assert started() == [run.run_id]


def test_retry_and_interrupt_do_not_end_the_pause_and_cancel_is_final():
    failed = run_in("failed", task_path=REPORT).run_id
    interrupted, cancelled = enqueue(number=2)
    policy.pause_task(report)
    runs.retry(failed)
    runs.interrupt(interrupted)
    runs.cancel(cancelled)

    assert started() == []
    policy.resume_task(report)
    assert set(started()) == {failed, interrupted}


def test_a_run_expires_during_the_pause_and_a_scheduled_one_keeps_its_time():
    (expiring,) = enqueue(expires=timedelta(hours=1))
    (scheduled,) = enqueue(run_after=timedelta(days=1))
    due = runs.get(scheduled).wake_at
    policy.pause_task(report)

    assert drain(now=timedelta(hours=2)) == []
    policy.resume_task(report)

    assert (runs.get(expiring).state, runs.get(scheduled).wake_at) == ("cancelled", due)


def test_what_a_resume_misses_is_put_back_later():
    moving, moved_by_0_2_0 = enqueue(number=2)
    policy.pause_task(report)
    policy.pause_task(add)
    enqueue(add)
    Run.objects.filter(run_id=moving).update(moving_to="other")
    Run.objects.filter(run_id=moved_by_0_2_0).update(paused_due_at=None)
    frozen = snapshot(moving)

    policy.resume_task(report)
    assert snapshot(moving) == frozen

    Run.objects.update(moving_to=None)
    assert started() == [moving, moved_by_0_2_0]


def test_tenants_take_turns_in_being_set_aside_however_many_lanes_they_have(monkeypatch):
    monkeypatch.setattr(aside, "BATCH", 2)
    policy.pause_task(report)
    for priority in range(3):
        enqueue(number=6, priority=priority)
    enqueue(number=4, tenant="globex")
    lanes = {aside.Lane("acme", "default", priority) for priority in range(3)}

    steps = aside.set_aside_behind(DATABASE, lanes)
    next(steps)
    lanes.add(aside.Lane("globex", "default", 0))
    aside.finish(islice(steps, 4))

    assert (aside_count(), Run.objects.filter(aside.is_aside(REPORT), tenant_id="globex").count()) == (10, 4)
    aside.finish(steps)
    assert (aside_count(), lanes) == (22, set())


def test_tenants_and_tasks_take_turns_in_a_resume(monkeypatch):
    monkeypatch.setattr(aside, "BATCH", 4)
    enqueue(number=20)
    waiting = enqueue(priority=1) + enqueue(tenant="globex") + enqueue(add)
    policy.pause_task(report)
    policy.pause_task(add)
    Policy.objects.update(paused_tasks=[])
    steps = aside.put_back(DATABASE)

    next(steps)
    assert set(Run.objects.filter(wake_at__lte=Now()).values_list("run_id", flat=True)) == set(waiting)
    aside.finish(steps)
    assert aside_count() == 0


def test_a_task_that_is_resumed_later_joins_the_turns(monkeypatch):
    monkeypatch.setattr(aside, "BATCH", 2)
    monkeypatch.setattr(aside, "_BATCHES_PER_SEARCH", 1)
    enqueue(number=20)
    enqueue(add)
    policy.pause_task(report)
    policy.pause_task(add)
    Policy.objects.update(paused_tasks=[add.module_path])
    steps = aside.put_back(DATABASE)
    next(steps)

    Policy.objects.update(paused_tasks=[])
    aside.finish(islice(steps, 3))
    assert aside_count() > 0
    assert not Run.objects.filter(aside.is_aside(add.module_path)).exists()


def test_a_resume_reaches_more_tenants_than_a_batch_holds(monkeypatch):
    monkeypatch.setattr(aside, "BATCH", 2)
    monkeypatch.setattr(aside, "_LANES_PER_PAGE", 3)
    for tenant in (TENANTLESS, "a", "b", "c", "d"):
        enqueue(add, tenant=tenant)
        enqueue(number=2, tenant=tenant, priority=-100)
    policy.pause_task(report)
    assert aside_count() == 10

    policy.resume_task(report)
    assert aside_count() == 0


def test_a_new_pause_stops_a_resume_that_is_under_way(monkeypatch):
    monkeypatch.setattr(aside, "BATCH", 1)
    first = enqueue(priority=1)
    enqueue(number=2, run_after=LONG_AGO)
    policy.pause_task(report)
    Policy.objects.update(paused_tasks=[])
    steps = aside.put_back(DATABASE)
    next(steps)

    Policy.objects.update(paused_tasks=[REPORT])
    aside.finish(steps)

    assert list(Run.objects.filter(wake_at__lte=Now()).values_list("run_id", flat=True)) == first


def test_the_runs_are_not_touched_while_the_callers_transaction_holds_the_policy():
    enqueue()
    with transaction.atomic():
        policy.pause_task(report)
        assert aside_count() == 0
    assert aside_count() == 1


@pytest.mark.parametrize("is_aside", [False, True])
def test_the_pause_is_explained_and_recorded(is_aside):
    with audit.acting_as("ada"):
        policy.pause_task(report)
    (run_id,) = enqueue(run_after=LONG_AGO)
    if is_aside:
        claim()

    for why in (runs.explain(run_id), runs.explain_tenant("acme")):
        assert (why.reason, why.limited_by, why.due_at) == ("paused", "task", LONG_AGO)
        assert str(why).startswith("The run's task is paused. Resume the task.")
    entry = AuditEntry.objects.latest("id")
    assert (entry.actor, entry.after) == ("ada", {"paused_tasks": [REPORT]})


def test_the_certificate_and_the_doctor_find_nothing():
    def play():
        policy.pause_task(report)
        for tenant in ("acme", "globex", "initech"):
            enqueue(number=3, tenant=tenant)
            enqueue(add, tenant=tenant)
        while claim(2).call.outcomes:
            pass
        call_command("tenantfair_doctor", stdout=StringIO())
        policy.resume_task(report)
        assert len(claim(20).leases) == 9

    certificate = certified(play)
    assert certificate.holds, certificate.violations


def test_a_worker_sets_a_flood_aside_in_bulk_and_puts_back_what_no_resume_did(monkeypatch):
    policy.pause_task(report)
    policy.configure("acme", rate="1/h", burst=1)
    enqueue(number=20)
    monkeypatch.setattr(aside, "set_aside", in_bulk := mock.Mock(wraps=aside.set_aside))

    with running(Worker(interval=0.05)):
        until(lambda: in_bulk.called and aside_count() == 20, "the flood is aside")
        assert in_bulk.call_args.args[1] == ("acme", "default", 0)
        assert not Run.objects.exclude(started_at=None).exists()

        policy.configure("acme", rate=None)
        Policy.objects.update(paused_tasks=[])
        until(lambda: Run.objects.filter(status="completed").count() == 20, "all runs complete")


@pytest.mark.slow
def test_a_batch_worker_ends_beside_a_paused_task_and_runs_it_after_the_resume():
    policy.pause_task(report)
    enqueue(number=3)
    assert (run_until_idle(), aside_count()) == (0, 3)

    Policy.objects.update(paused_tasks=[])
    assert (run_until_idle(), Run.objects.filter(status="completed").count()) == (0, 3)


@pytest.mark.parametrize("task", ["", " a.b", "a\0", None, 7])
def test_a_bad_task_is_refused(task):
    with pytest.raises(InvalidOption):
        policy.pause_task(task)


def test_the_command_pauses_and_resumes_and_warns_of_a_path_without_a_task():
    enqueue()
    out, err = StringIO(), StringIO()
    call_command("tenantfair_caps", "pause", "--task", REPORT, stdout=out, stderr=err)
    assert (aside_count(), err.getvalue()) == (1, "")
    assert f'paused tasks: "{REPORT}"' in out.getvalue()

    call_command("tenantfair_caps", "pause", "--task", "report", stdout=out, stderr=err)
    assert 'has no task "report"' in err.getvalue()
    call_command("tenantfair_caps", "resume", "--task", REPORT, stdout=out)
    assert (aside_count(), policy.get_default().paused_tasks) == (0, ("report",))


@pytest.mark.parametrize("resumed", [f"{__name__}.report", REPORT])
def test_another_path_to_the_task_pauses_and_resumes_it(resumed):
    alias = f"{__name__}.report"
    enqueue()
    run_in("queued", task_path=alias)  # as from before the task was moved

    call_command("tenantfair_caps", "pause", "--task", alias, stdout=StringIO())
    assert started() == []

    assert policy.resume_task(resumed).paused_tasks == ()
    assert len(started()) == 2
