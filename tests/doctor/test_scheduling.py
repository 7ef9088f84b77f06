"""The doctor judges waiting work as the claim does, whatever options are set."""

from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection, transaction

from tenantfair import doctor, monitoring, policy, runs
from tenantfair.claim import claim_due
from tenantfair.doctor import Limits
from tenantfair.models import Run
from tests.support.monitoring.worker_rows import report_worker
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

LONG_AGO = datetime(2020, 1, 1, tzinfo=UTC)


@pytest.fixture(autouse=True)
def any_queue_allowed(settings):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": []}}
    policy.synchronize()


def enqueue(tenant="a", count=1, **options):
    new = runs.NewRun(task=echo, tenant_id=tenant, **{"run_after": LONG_AGO, **options})
    runs.enqueue_many([new] * count)


def findings(**limits):
    return {finding.id: finding.examples for finding in doctor.examine(limits=Limits(**limits)).findings}


def complete(batch):
    runs.finish([runs.Completed(lease=lease, result=None) for lease in batch.leases])


PAUSES = {
    "tenant": lambda: policy.pause("a"),
    "parent": lambda: (policy.configure("a", parent="org"), policy.pause("org")),
    "queue": lambda: policy.pause_queue("default"),
    "domain": policy.pause_domain,
}


@pytest.mark.parametrize("pause", PAUSES.values(), ids=PAUSES)
def test_a_pause_is_a_note_and_neither_a_stall_nor_an_unrecovered_claim(pause):
    enqueue(count=2)
    claim_due(1, now=LONG_AGO)
    assert findings().keys() == {"stalled", "claim_expired"}

    pause()

    assert findings().keys() == {"paused"}


@pytest.mark.parametrize("holder", ["a", "org"])
def test_a_throttled_tenant_is_no_stall_until_its_token_has_waited(holder):
    policy.configure("a", parent="org")
    policy.configure(holder, rate="1/h")
    enqueue(count=3)
    complete(claim_due(5, now=LONG_AGO))
    assert findings(stalled_after=0).keys() == {"stalled"}

    complete(claim_due(5))

    assert findings(stalled_after=0) == {}


def test_a_full_group_is_no_stall_and_a_lowered_group_cap_is_debt():
    policy.put_override("org", 2)
    for member in "ab":
        policy.configure(member, parent="org")
        enqueue(member, 2)
    claim_due(5)
    assert findings(stalled_after=0) == {}

    policy.put_override("org", 1)

    assert findings(stalled_after=0) == {"debt": ("the group of 'org' has 2 admitted runs and a cap of 1",)}


def test_a_group_without_a_cap_may_exceed_the_default():
    policy.put_default(1)
    for member in "ab":
        policy.configure(member, parent="org")
        enqueue(member)

    assert len(claim_due(5).leases) == 2
    assert findings() == {}


def test_a_full_queue_cap_is_no_stall_and_a_lowered_one_is_debt(settings):
    enqueue(count=3)
    claim_due(2)
    settings.TENANTFAIR = {**settings.TENANTFAIR, "QUEUE_CAPS": {"default": 1}}
    policy.synchronize()

    assert findings(stalled_after=0) == {
        "debt": ("'a' in queue 'default' has 2 admitted runs and a cap of 1",)
    }


def test_debt_in_a_queue_goes_by_the_tenants_own_cap_while_that_is_active(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "QUEUE_CAPS": {"default": 1}}
    policy.synchronize()
    policy.configure("a", queue_caps={"default": 3})
    enqueue(count=3)
    claim_due(3)
    assert findings() == {}

    policy.configure("a", queue_caps={"default": 2})
    assert findings() == {"debt": ("'a' in queue 'default' has 3 admitted runs and a cap of 2",)}

    settings.TENANTFAIR = {**settings.TENANTFAIR, "QUEUE_CAPS": {}}
    policy.synchronize()
    assert findings() == {}


def test_a_queue_that_no_worker_serves_is_named_until_one_does():
    enqueue(count=3, queue_name="mail")
    enqueue(count=2, queue_name="imports")
    assert "in queue 'imports', 'mail'" in findings()["stalled"][0]

    report_worker(queues=["mail"])
    complete(claim_due(1, queues=["mail"]))
    assert findings() == {
        "queue_unserved": ("queue 'imports' has 2 due runs, the first since 2020-01-01 00:00:00+00",)
    }

    report_worker(queues=["imports"])
    assert findings() == {}


@pytest.mark.parametrize(
    ("workers", "other", "expected"),
    [
        ([], "b", {"stalled"}),
        ([None], "b", {"stalled"}),
        ([None], "a", set()),
        ([["mail"]], "a", {"queue_unserved"}),
        ([["mail"]], "b", {"queue_unserved"}),
        ([["mail"], ["imports"]], "b", {"stalled"}),
    ],
)
def test_the_doctor_and_the_health_check_agree(workers, other, expected):
    enqueue("a", queue_name="imports")
    enqueue(other, queue_name="mail")
    claim_due(1, queues=["mail"])
    for queues in workers:
        report_worker(queues=queues)

    problems = monitoring.problems(kinds=["stalled", "queue_unserved"])

    assert findings().keys() == {each.kind for each in problems} == expected


def test_a_lost_wakeup_is_found_and_the_repair_lets_the_run_start():
    enqueue(run_after=timedelta(days=1))
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET LOCAL session_replication_role = replica")
        Run.objects.update(wake_at=runs.states.DatabaseClock())
    assert not claim_due(1).leases
    assert findings() == {"wakeup_lost": ("'a'",)}

    assert [str(change) for change in doctor.repair()] == ["'a' was parked with work that can start: woken"]
    assert len(claim_due(1).leases) == 1


def test_a_repaired_scope_starts_its_future_runs_on_time():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET LOCAL session_replication_role = replica")
        enqueue(run_after=timedelta(days=1))

    doctor.repair()

    assert len(claim_due(1, now=datetime.now(UTC) + timedelta(days=2)).leases) == 1
