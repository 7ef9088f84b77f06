"""A tenant that the workers' reserve holds back is not stalled, and is not told of a free thread."""

from datetime import timedelta

import pytest
from django.core.management import call_command
from django.utils import timezone

from tenantfair import doctor, monitoring, policy, runs
from tenantfair.claim import claim_due
from tenantfair.models import Run, WorkerStatus
from tests.support.monitoring.worker_rows import report_worker
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

STRICT = monitoring.Thresholds(max_stall=timedelta(microseconds=1), strict=("stalled",))


def enqueue(tenant):
    return runs.enqueue(echo, tenant_id=tenant, run_after=timezone.now() - timedelta(minutes=5))


@pytest.fixture(autouse=True)
def held_back(settings):
    """The fourth run of a tenant that holds three threads of four."""
    settings.TENANTFAIR = {"DEFAULT_MAX_ACTIVE_RUNS": 100, "SHARE": "slots"}
    policy.synchronize()
    *_, last = (enqueue("acme") for _ in range(4))
    claim_due(4, reserve=1)
    report_worker(busy=3, reserve=1)
    return last


def stalled():
    """Return the tenant and cause of the health check's stall, and whether the doctor finds one."""
    problems = monitoring.problems(thresholds=STRICT)
    findings = doctor.examine(limits=doctor.Limits(stalled_after=0)).findings
    waits = [(each.wait.scope_key, each.wait.cause) for each in problems if each.kind == "stalled"]
    return waits, any(each.id == "stalled" for each in findings)


@pytest.mark.parametrize("busy", [3, 4])
def test_the_borrower_is_not_stalled_whether_the_reserve_is_in_use_or_not(busy):
    WorkerStatus.objects.update(busy=busy)

    assert stalled() == ([], False)
    assert runs.explain_tenant("acme").held_by_reserve == (busy == 3)


def test_a_thread_that_may_be_kept_for_a_token_is_no_stall():
    WorkerStatus.objects.update(threads=5)
    policy.limit_queue("llm", cap=1)
    assert stalled() == ([("acme", "awaiting_turn")], True)
    policy.limit_queue("llm", rate="2/m")
    assert stalled() == ([], False)


def test_a_reserve_in_a_process_of_its_own_is_named_and_is_no_stall(held_back, capsys):
    WorkerStatus.objects.update(worker_id="w-reserve", threads=2, reserve=2, busy=0)
    report_worker(threads=3, busy=3)

    why = runs.explain(held_back)
    call_command("tenantfair_explain", str(held_back))

    assert (why.held_by_reserve, why.reserve_workers, stalled()) == (True, ("w-reserve",), ([], False))
    assert "w-reserve" in capsys.readouterr().out


def test_the_explanation_names_the_reserve(held_back):
    for why in (runs.explain(held_back), runs.explain_tenant("acme")):
        assert why.reason == "workers_full"
        assert why.sentence.endswith("The free ones are reserved for others.")


@pytest.mark.parametrize(
    "change",
    [
        lambda: report_worker(busy=2, reserve=1),
        lambda: report_worker(busy=3),
        lambda: policy.configure("acme", weight=4),
        lambda: (
            Run.objects.filter(claim_token=None).update(queue_name="mail"),
            WorkerStatus.objects.update(queues=["mail"]),
        ),
    ],
    ids=["a thread to lend", "no reserve", "below its share", "below its share in that queue"],
)
def test_a_tenant_that_could_have_a_free_thread_is_stalled(held_back, change):
    change()

    assert stalled() == ([("acme", "awaiting_turn")], True)
    assert runs.explain(held_back).reason == "awaiting_turn"


@pytest.mark.parametrize(("parent", "cause"), [(None, "awaiting_turn"), ("acme", "workers_full")])
def test_a_quiet_tenant_without_a_start_is_stalled(parent, cause):
    policy.configure("quiet", parent=parent)
    enqueue("quiet")

    # The doctor has no strict rule, so it waits for a standstill of the busy threads.
    assert stalled() == ([("quiet", cause)], cause == "awaiting_turn")


@pytest.mark.parametrize(("busy", "is_named"), [(4, True), (3, False)])
def test_a_full_reserve_is_named_with_its_flag(busy, is_named):
    WorkerStatus.objects.update(busy=busy)
    run_id = enqueue("quiet")

    (problem,) = monitoring.problems(thresholds=STRICT)

    texts = problem.message, str(runs.explain(run_id)), str(runs.explain_tenant("acme"))
    assert ["--reserve" in text for text in texts] == [is_named] * 3
