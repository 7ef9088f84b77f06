"""In a domain too large to measure whole, probes and the survey find the tenants that matter."""

from datetime import timedelta

import pytest
from django.db import connection
from django.db.models.functions import Now

from tenantfair import monitoring, policy, runs
from tenantfair.models import Partition, Run, Survey
from tenantfair.monitoring import Count, figures, survey
from tenantfair.worker import Worker
from tenantfair.worker.services import maintenance
from tests.support.db.rows import connect
from tests.support.factories import claim, policy_in_force
from tests.support.monitoring.figures import add_runs, ago, take_a_pass, waits_by_cause
from tests.support.monitoring.worker_rows import report_worker
from tests.support.worker_parts import running, until, worker_context

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def small_bounds(monkeypatch, db):
    """Make a domain of forty tenants a large one."""
    for name, value in (("LIVE_TENANTS", 5), ("LIVE_ROWS", 10), ("_TENANTS_PER_PROBE", 2), ("LEADERS", 2)):
        monkeypatch.setattr(figures, name, value)
    monkeypatch.setattr(survey, "TENANTS_PER_STEP", 8)
    monkeypatch.setattr(survey, "FAILED_RUNS_PER_STEP", 7)
    policy_in_force()


def names(prefix, number=20):
    return [f"{prefix}-{n}" for n in range(number)]


def capped_flood():
    policy.put_override("flood", 1)
    add_runs("flood", 1, "claimed", claimed_at=ago(1))
    add_runs("flood", 50, wake_at=ago(3600))


def test_without_any_worker_a_tenant_behind_a_capped_flood_is_found():
    add_runs(names("dormant"), 1, "scheduled")
    capped_flood()
    add_runs("victim", wake_at=ago(600))
    add_runs(names("later"), 1, "scheduled")
    add_runs("flood", 50, wake_at=ago(60))

    assert not monitoring.read().is_complete
    assert waits_by_cause() == {"at_cap": ("flood", 60), "no_worker": ("victim", 10)}
    assert [problem.kind for problem in monitoring.problems()] == ["no_worker", "stalled"]
    assert monitoring.totals().due == Count(101, "at_least")


def test_without_any_worker_a_new_tenant_is_found_behind_many_paused_ones():
    add_runs(names("paused"), 1, wake_at=ago(3600))
    Partition.objects.update(paused=True)
    add_runs("new", wake_at=ago(600))
    add_runs("paused-0", 5, wake_at=ago(1))

    assert waits_by_cause()["no_worker"] == ("new", 10)


@pytest.mark.slow
def test_a_queue_without_a_worker_is_found_among_many_busy_tenants():
    report_worker(queues=["default"])
    add_runs(names("early"), 9, wake_at=ago(3600))
    add_runs("victim", wake_at=ago(600), queue_name="mail")
    add_runs(names("late"), 9, wake_at=ago(60))
    for _ in range(3):
        claim(20, queues=["default"])

    assert waits_by_cause()["no_worker"] == ("victim", 10)


@pytest.fixture
def hidden_in_the_middle():
    capped_flood()
    add_runs(names("early"), 1, wake_at=ago(120))
    add_runs("oldest", 1, wake_at=ago(1800))
    add_runs("largest", 70, wake_at=ago(300))
    add_runs(names("late"), 1, wake_at=ago(60))
    add_runs("done", 15, "failed")


def test_a_pass_finds_the_leaders_and_the_totals(hidden_in_the_middle):
    assert "largest" not in [row.scope_key for row in monitoring.rank("backlog")]
    assert monitoring.totals().failed == Count(10, "at_least")

    assert take_a_pass() == 8

    totals = monitoring.totals()
    assert [row.scope_key for row in monitoring.rank("backlog", limit=2)] == ["largest", "flood"]
    assert waits_by_cause()["no_worker"] == ("oldest", 30)
    assert (totals.tenants, totals.due, totals.failed) == tuple(Count(n, "surveyed") for n in (43, 161, 15))
    assert (totals.running, totals.surveyed_at) == (Count(1), Survey.objects.get().finished_at)


def test_a_leader_is_measured_anew_when_it_is_read(hidden_in_the_middle):
    take_a_pass()

    runs.cancel(Run.objects.get(tenant_id="oldest").run_id)
    policy.pause("largest")

    waits = waits_by_cause()
    assert (waits["paused"], waits["no_worker"][1]) == (("largest", 5), 2)


def test_the_totals_of_an_old_or_outgrown_survey_are_not_used(hidden_in_the_middle):
    take_a_pass()
    add_runs("flood", 100)

    assert monitoring.totals().due == Count(261, "at_least")

    Survey.objects.update(finished_at=Now() - timedelta(hours=1))

    assert monitoring.totals().failed == Count(10, "at_least")


def test_a_few_tenants_of_a_large_domain_are_ranked_exactly(hidden_in_the_middle):
    reading = monitoring.read(among=Partition.objects.filter(pk__in=["oldest", "largest"]))

    assert [row.scope_key for row in reading.rank("wait")] == ["oldest", "largest"]
    assert reading.is_complete


def test_a_ranking_among_many_tenants_names_no_other(hidden_in_the_middle):
    take_a_pass()

    rows = monitoring.rank("backlog", limit=100, among=Partition.objects.exclude(pk="flood"))

    assert rows[0].scope_key == "largest"
    assert "flood" not in [row.scope_key for row in rows]


def test_a_step_before_its_time_is_one_read(django_assert_num_queries):
    assert survey.step("default") == 30

    with django_assert_num_queries(1):
        assert 0 < survey.step("default") <= 30


@pytest.mark.django_db(transaction=True)
def test_a_step_does_not_wait_for_another_workers():
    Survey.objects.create()
    with connect() as other, other.transaction():
        other.execute("SELECT FROM tenantfair_survey FOR UPDATE")

        assert survey.step("default") > 0

    assert Survey.objects.get().finished_at is None


@pytest.mark.django_db(transaction=True)
def test_a_worker_surveys_and_outlives_a_failed_step(monkeypatch, caplog):
    monkeypatch.setattr(maintenance, "_SURVEY_DELAY", 0.01)
    add_runs("acme", 2, "scheduled")
    Survey.objects.create(current={"unknown": 1})

    with running(Worker(interval=0.05)):
        until(lambda: "Surveying the tenants failed" in caplog.text, "a step fails")
        Survey.objects.all().delete()
        until(lambda: Survey.objects.filter(finished__counts__scheduled=2).exists(), "a pass ends")


def test_a_role_without_the_rights_skips_the_survey_and_says_so(monkeypatch, caplog):
    monkeypatch.setattr(maintenance, "_SURVEY_DELAY", 0)
    caplog.set_level("INFO")
    service = maintenance.Maintenance(worker_context())
    with connection.cursor() as cursor:
        cursor.execute("CREATE ROLE tests_no_survey; SET LOCAL ROLE tests_no_survey")

    assert service._survey() == service._survey() == float("inf")

    [record] = caplog.records
    assert record.event == "survey_not_granted"
    assert "ON tenantfair_survey TO tests_no_survey" in record.getMessage()


def test_a_pass_finds_a_full_quota_among_many_tenants(monkeypatch):
    monkeypatch.setattr(survey, "LEADERS", 3)
    add_runs(names("early"), wake_at=ago(120))
    add_runs("full", 9, "scheduled")
    add_runs(names("late"))
    policy.configure("full", max_backlog=10)
    assert not monitoring.warnings(kinds=["quota_full"])

    take_a_pass()

    assert [each.scope_key for each in monitoring.warnings(kinds=["quota_full"])] == ["full"]
