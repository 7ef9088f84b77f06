"""A backlog behind a serial key has a count and an age wherever one behind a cap has."""

from datetime import timedelta

import pytest

from tenantfair import monitoring, policy, runs
from tenantfair.models import Run
from tenantfair.monitoring import Count, figures, prometheus
from tenantfair.runs.explanation import key_backlogs
from tests.monitoring.scale.domain import rows_read
from tests.support.admin_pages import DASHBOARD_URL, page_of, partition_url, partitions_url
from tests.support.factories import claim, policy_in_force, worker_status
from tests.support.monitoring.figures import add_runs, ago, take_a_pass, waits_by_cause
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db

HOUR = 3600


@pytest.fixture(autouse=True)
def _domain(db):
    policy_in_force(max_active=4)
    worker_status(threads=10, seen_at=ago(-HOUR))


@pytest.fixture
def _few_rows(monkeypatch):
    monkeypatch.setattr(key_backlogs, "RUNS", 10)
    monkeypatch.setattr(key_backlogs, "COUNT_LIMIT", 10)


def line_up(keys, seconds=6 * HOUR, tenant="acme"):
    runs.enqueue_many([runs.NewRun(task=echo, tenant_id=tenant, serial_key=key) for key in keys])
    claim(4)
    Run.objects.filter(tenant_id=tenant).update(enqueued_at=ago(seconds))


def test_the_figures_and_the_gauges_tell_it_from_waits_for_signals():
    add_runs("acme", 2, "waiting")
    line_up("aaaab")

    assert waits_by_cause() == {"behind_key": ("acme", 360)}
    assert monitoring.totals().behind_keys == Count(3)
    gauges = {(each.gauge, *each.labels): each.value for each in prometheus.samples(monitoring.read(), 0)}
    assert (gauges[prometheus.BEHIND_KEYS,], gauges[prometheus.STALL,]) == (3, 0)
    assert gauges[prometheus.WAIT, "behind_key"] >= 6 * HOUR


@pytest.mark.parametrize(("seconds", "expected"), [(60, []), (HOUR, ["long_at_cap"])])
def test_it_warns_when_it_is_old_and_fails_no_probe(seconds, expected):
    line_up("aaaa", seconds)
    strict = monitoring.Thresholds(max_wait=timedelta(0), max_stall=timedelta(0), max_due=0)

    assert [each.kind for each in monitoring.warnings()] == expected
    assert not monitoring.problems(thresholds=strict)


def test_a_pause_of_the_run_in_front_is_the_cause():
    policy.pause("acme")
    line_up("aaa")

    assert monitoring.read().tenants[0].main_wait.cause == "paused"
    assert [each.kind for each in monitoring.warnings()] == ["tenants_paused"]


def test_a_retried_run_waits_only_since_its_retry():
    add_runs("acme", 1, "failed", serial_key="a", started_at=ago(HOUR))
    line_up("a")
    runs.retry(Run.objects.get(status="failed").run_id)

    assert monitoring.worst_waits()["behind_key"].wait < timedelta(hours=1)


def test_a_tenants_explanation_has_it_and_advises_no_workers():
    line_up("aaaa")

    why = runs.explain_tenant("acme")

    assert (why.reason, why.behind_keys) == ("running", 3)
    assert why.behind_keys_since == Run.objects.first().enqueued_at
    assert "Runs that wait for a serial key: 3, the oldest since" in why.sentence
    assert "more workers would not help" in why.advice


@pytest.mark.parametrize(
    ("url", "words"),
    [
        (DASHBOARD_URL, "Runs wait behind a serial key. Tenant: acme."),
        (DASHBOARD_URL, "Due 0 3 behind a key"),
        (DASHBOARD_URL, "acme behind a key 6 h 0 3 behind a key"),
        (partitions_url(), "0 3 behind a key 6 h behind a key"),
        (partition_url("acme"), "Runs that wait for a serial key: 3"),
        ("/admin/tenantfair/queue/", "0 3 behind a key 1 0 0 behind a key 6 h"),
    ],
)
def test_the_admin_shows_it(admin_client, url, words):
    line_up("aaaa")

    assert words in page_of(admin_client.get(url)).text


@pytest.mark.usefixtures("_few_rows")
def test_older_waits_for_signals_do_not_hide_it():
    add_runs("acme", 11, "waiting")
    line_up("aaaa")

    assert monitoring.totals().behind_keys == Count(3)


def test_the_survey_finds_it_among_too_many_tenants(monkeypatch):
    monkeypatch.setattr(figures, "LIVE_TENANTS", 1)
    line_up("aaaa")
    line_up("aa", 60, "globex")
    take_a_pass()

    assert waits_by_cause() == {"behind_key": ("acme", 360)}
    assert monitoring.totals().behind_keys == Count(4, "surveyed")


@pytest.mark.usefixtures("_few_rows")
@pytest.mark.parametrize("keys", ["a" * 300, [str(each // 2) for each in range(300)]], ids=["one", "many"])
def test_a_long_backlog_is_read_only_in_part(keys):
    line_up(keys)
    database = monitoring.read()._database

    def read():
        return key_backlogs.read_key_backlogs(database, ["acme"])

    assert monitoring.totals().behind_keys.kind == "at_least"
    assert rows_read(read).total() < 150
