"""`RetryAfter(hold=True)` pauses the run's tenant in its queue, and uses no retry for a day."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest
from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.utils import timezone

from tenantfair import claim, policy, runs, task
from tenantfair.compat import TaskResultStatus
from tenantfair.exceptions import RetryAfter
from tenantfair.execution import execute
from tenantfair.models import AuditEntry, Partition, Run
from tenantfair.tenants import TENANTLESS, current_tenant
from tenantfair.testing import drain
from tests.support.db.rows import result
from tests.support.db.threads import in_django_thread

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)
# The tenant of each call, and by tenant the errors with which the service answers its next calls.
calls = []
answers = {}


@task(retry_limit=1)
def call_service():
    calls.append(current_tenant())
    with transaction.atomic():
        Group.objects.create(name=len(calls))
        if answers.get(current_tenant()):
            raise answers[current_tenant()].pop(0)


@task(retry_limit=1)
def is_refused(times):
    calls.append(current_tenant())
    if len(calls) <= times:
        raise RetryAfter(1, hold=True)


@pytest.fixture(autouse=True)
def service(settings, db):
    settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": []}}
    calls.clear()
    answers.clear()


def refuse(tenant, wait="15m", times=1):
    answers[tenant] = [RetryAfter(wait, hold=True) for _ in range(times)]


def enqueue(tenant="acme", count=1, queue_name="sync"):
    return [runs.enqueue(call_service, tenant_id=tenant, queue_name=queue_name) for _ in range(count)]


def states(run_ids):
    return {runs.get(run_id).state for run_id in run_ids}


def attempts(count=1):
    """Return the outcomes of some attempts, which are not stored yet."""
    policy.synchronize()
    return list(map(execute, claim.claim_due(count, allow_in_transaction=True).leases))


def length_of_hold():
    return policy.inspect("acme").queue_pauses["sync"] - Run.objects.get().updated_at


def test_the_tenants_runs_in_the_queue_wait_and_all_else_goes_on():
    refuse("acme")
    held, others = enqueue(count=40), [*enqueue("other", 3)]

    drain()
    others += enqueue(queue_name="mail")
    drain(now="14m")

    assert (calls.count("acme"), states(held), states(others)) == (2, {"queued"}, {"completed"})
    drain(now="16m")
    assert states(held) == {"completed"}


def test_it_outlasts_the_tasks_rollback_and_keeps_the_error():
    refuse("acme")
    (run_id,) = enqueue()

    drain()

    assert not Group.objects.exists()
    assert length_of_hold() == timedelta(minutes=15)
    assert Run.objects.get().errors[-1]["exception_class_path"] == "tenantfair.exceptions.RetryAfter"
    assert runs.get(run_id).failures == 0


def test_an_outcome_that_has_lost_its_lease_holds_nobody():
    refuse("acme")
    (run_id,) = enqueue()
    outcomes = attempts()
    runs.cancel(run_id)

    assert runs.finish(outcomes) == set()
    assert policy.inspect("acme").queue_pauses == {}


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_the_hold_and_the_free_slot_commit_together_and_a_locked_tenant_delays_no_other():
    for tenant in ("acme", "other"):
        refuse(tenant)
    (locked,), (free,) = enqueue(), enqueue("other")
    outcomes = attempts(2)

    with transaction.atomic():
        list(Partition.objects.select_for_update(no_key=True).filter(pk="acme"))
        settled = result(in_django_thread(lambda: runs.settle(outcomes)))

    assert (settled.accepted, settled.blocked) == ({free}, {locked})
    assert (runs.get(locked).state, policy.inspect("acme").held_queues) == ("claimed", ())
    assert runs.finish(outcomes) == {locked}
    assert (runs.get(locked).state, policy.inspect("acme").held_queues) == ("queued", ("sync",))


@pytest.mark.parametrize(
    ("wait", "seconds"),
    [
        (0, 1),
        (-3.5, 1),
        (timedelta(seconds=-3), 1),
        (datetime(2000, 1, 1, tzinfo=UTC), 1),
        ("90s", 90),
        ("2h", 3600),
        (10**12, 3600),
        ("soon", 3600),
        (float("nan"), 3600),
    ],
)
def test_it_lasts_between_a_second_and_an_hour(wait, seconds):
    refuse("acme", wait)
    enqueue()

    runs.finish(attempts())

    end = datetime.fromisoformat(Partition.objects.get().queue_pauses["sync"]["until"])
    assert end - Run.objects.get().updated_at == timedelta(seconds=seconds)


def test_a_group_of_errors_holds_for_its_longest_wait():
    answers["acme"] = [ExceptionGroup("", [RetryAfter("1m", hold=True), RetryAfter("2m", hold=True)])]
    enqueue()

    drain()

    assert length_of_hold() == timedelta(minutes=2)


@pytest.mark.parametrize("batches", [[[0, 1, 2]], [[0], [1], [2]]])
def test_of_many_refusals_the_longest_counts(batches):
    answers["acme"] = [RetryAfter(wait, hold=True) for wait in ("1m", "30m", "2m")]
    enqueue(count=3)
    outcomes = attempts(3)

    for batch in batches:
        runs.finish([outcomes[index] for index in batch])

    end = policy.inspect("acme").queue_pauses["sync"]
    assert end - runs.get(outcomes[1].lease.run_id).updated_at == timedelta(minutes=30)


def test_a_hold_does_not_end_an_operators_pause():
    refuse("acme", "1m")
    (run_id,) = enqueue()
    outcomes = attempts()
    policy.pause("acme", queue="sync")

    runs.finish(outcomes)

    assert drain(now="2h") == []
    assert runs.explain(run_id).limited_by == "tenant_queue"


def test_a_shorter_pause_does_not_end_a_hold():
    refuse("acme")
    enqueue()
    drain()

    assert policy.pause("acme", queue="sync", until="1m").held_queues == ("sync",)
    assert length_of_hold() == timedelta(minutes=15)


def test_a_resume_starts_the_refused_run_too():
    refuse("acme")
    run_ids = enqueue(count=2)
    drain()

    policy.resume("acme", queue="sync")
    drain()

    assert states(run_ids) == {"completed"}


def test_no_run_fails_because_its_service_was_down_for_hours():
    refuse("acme", "1h", times=20)
    (run_id,) = enqueue()

    drain(now="21h")

    assert (runs.get(run_id).state, runs.get(run_id).failures, len(calls)) == ("completed", 0, 21)


def test_after_a_day_it_uses_retries_and_the_last_attempt_still_holds():
    refuse("acme", "1h", times=100)
    (run_id,) = enqueue()

    outcomes = drain(now=25.5 * HOUR)

    starts = [each.lease.claimed_at for each in outcomes]
    assert all(later - earlier >= HOUR for earlier, later in pairwise(starts))
    assert [isinstance(each, runs.Failed) for each in outcomes] == [False] * 25 + [True]
    assert (runs.get(run_id).state, runs.get(run_id).failures) == ("failed", 2)
    assert policy.inspect("acme").held_queues == ("sync",)


def test_a_run_without_retries_survives_a_hold():
    refuse("acme", times=2)
    run_id = runs.enqueue(call_service, tenant_id="acme", retry_limit=0)

    drain(now="1h")

    assert runs.get(run_id).state == "completed"


def test_a_run_without_a_tenant_waits_alone():
    refuse(None)
    refused, other = enqueue(TENANTLESS, 2)

    drain()

    assert (runs.get(refused).state, runs.get(refused).failures) == ("scheduled", 0)
    assert (runs.get(other).state, policy.inspect(None).queue_pauses) == ("completed", {})


@pytest.mark.parametrize("refused", ["holding", "a"])
def test_it_covers_no_other_tenant_of_the_group(refused):
    for member in ("a", "b"):
        policy.configure(member, parent="holding")
    refuse(refused)
    run_ids = {tenant: enqueue(tenant, 2) for tenant in ("holding", "a", "b")}

    drain()

    assert [tenant for tenant, own in run_ids.items() if states(own) != {"completed"}] == [refused]


def test_the_fifo_engine_lets_the_run_wait_alone(settings):
    settings.TENANTFAIR = {"TENANT_MODE": "none", "ENGINE": "fifo"}
    refuse(None)
    (refused,) = enqueue(None)
    # A run that was enqueued under other settings.
    Run.objects.create(tenant_id="acme", task_path=call_service.module_path, wake_at=timezone.now())
    refuse("acme")

    assert len(drain(now="14m")) == 2
    assert states([refused]) == {"scheduled"}
    assert not Partition.objects.filter(queue_pauses__isnull=False).exists()
    assert [type(each) for each in drain(now="16m")] == [runs.Completed] * 2


@pytest.mark.parametrize(
    ("times", "status", "made"), [(10, TaskResultStatus.SUCCESSFUL, 11), (10**6, TaskResultStatus.FAILED, 26)]
)
def test_the_immediate_backend_counts_each_hold_as_an_hour(settings, times, status, made):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.immediate.ImmediateBackend"}}

    done = is_refused.using(tenant="acme").enqueue(times)

    assert (done.status, len(calls)) == (status, made)
    assert done.started_at >= done.enqueued_at


def test_drain_passes_the_shortest_holds_and_leaves_none_behind():
    run_id = runs.enqueue(is_refused, args=[10], tenant_id="acme")

    assert len(drain(now="1m")) == 11
    assert runs.get(run_id).state == "completed"
    enqueue(queue_name="default")
    assert len(drain()) == 1


def test_explain_and_inspect_call_it_a_hold_and_the_history_has_no_entry():
    refuse("acme")
    run_ids = enqueue(count=2)

    drain()

    found = policy.inspect("acme")
    assert (found.held_queues, found.override_version) == (("sync",), 0)
    assert not AuditEntry.objects.filter(scope_key="acme").exists()
    for why in (*map(runs.explain, run_ids), runs.explain_tenant("acme")):
        assert (why.reason, why.limited_by, why.resumes_at) == ("paused", "hold", found.queue_pauses["sync"])
        assert 'held in the queue "sync", because a service has refused' in why.sentence
        assert "account with that service" in why.advice


@pytest.mark.parametrize(("gap", "held_for"), [(-30, 130), (5, 165), (59, 219), (61, 60)])
def test_holds_that_follow_one_another_add_up(gap, held_for):
    policy.synchronize()
    policy.pause("acme", queue="sync")
    end = timezone.now()
    old = {"until": (end - timedelta(days=2)).isoformat(), "held_for": 1}
    Partition.objects.update(queue_pauses={"sync": {"until": end.isoformat(), "held_for": 100}, "old": old})
    now = end + timedelta(seconds=gap)

    connection.cursor().execute("SELECT tenantfair_hold('acme', 'sync', %s, %s)", [now, now + HOUR / 60])

    stored = Partition.objects.get().queue_pauses
    assert {queue: entry["held_for"] for queue, entry in stored.items()} == {"sync": held_for}
