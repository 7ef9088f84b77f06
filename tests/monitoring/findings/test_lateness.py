"""A queue is late if a run has waited longer than QUEUE_MAX_WAIT, and no limit explains that."""

from datetime import timedelta

import pytest
from django.core.checks import run_checks
from django.db import connection
from django.utils.html import strip_tags

from tenantfair import monitoring, policy, runs
from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError
from tenantfair.models import Partition
from tenantfair.monitoring import Thresholds, findings, loads, prometheus
from tests.support.admin_pages import DASHBOARD_URL, page_of, person
from tests.support.factories import policy_in_force, worker_status
from tests.support.monitoring.figures import add_runs, ago

HOUR = 3600
BOTH = ["acme", "globex"]
QUEUES_URL = "/admin/tenantfair/queue/"


@pytest.fixture(autouse=True)
def targets(settings, monkeypatch):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_MAX_WAIT": {"default": "30m", "slow": "5h"}}
    monkeypatch.setattr(loads, "_BETWEEN_RUNS", timedelta(minutes=10))


def worker(**columns):
    worker_status(**{"busy": 4, "seen_at": ago(-HOUR)} | columns)


def due(tenants, hours=1, queue="default", number=1):
    add_runs(tenants, number, wake_at=ago(hours * HOUR), queue_name=queue)


def running(tenants, **columns):
    add_runs(tenants, 1, "claimed", claimed_at=ago(-HOUR), last_attempted_at=ago(0), **columns)


def late(thresholds=None, among=None):
    found = findings.find(monitoring.read(among=among), thresholds, ["queue_late"])
    return {each.name: "warning" if each.is_warning else "problem" for each in found}


def gauge(wanted):
    samples = prometheus.samples(monitoring.read(), top_tenants=0)
    return {each.labels: each.value for each in samples if each.gauge == wanted}


def hours_waited():
    return {queue: round(seconds / HOUR) for (queue,), seconds in gauge(prometheus.QUEUE_WAIT).items()}


def banner(client, kind="queue_late"):
    return [alert for alert in client.get(DASHBOARD_URL).context["alerts"] if alert.kind == kind]


@pytest.mark.parametrize(
    ("tenants", "level"), [(["acme"], "warning"), (BOTH, "problem"), ([None], "problem")]
)
def test_the_number_of_late_tenants_decides_the_level(tenants, level):
    worker()
    due(BOTH, 4, "slow")
    due("punctual", 0)
    assert late() == {}

    due(tenants, number=3)

    assert late() == {"default": level}
    assert late(Thresholds(strict=["queue_late"])) == {"default": "problem"}


@pytest.mark.parametrize(
    "limit",
    [
        policy.pause_domain,
        lambda: policy.pause("acme"),
        lambda: policy.pause_queue("default"),
        lambda: policy.pause_task("tests.support.tasks.add"),
        lambda: policy.put_override("acme", 1),
        lambda: policy.limit_queue("default", cap=1),
    ],
)
def test_a_limit_explains_a_wait(limit):
    worker()
    running("acme")
    due("acme")
    assert late()

    limit()

    assert late() == {}
    assert hours_waited()["default"] == 0


@pytest.mark.parametrize(
    "cap",
    [
        lambda: policy_in_force(max_active=2),
        lambda: policy_in_force(queue_caps={"default": 2}),
        lambda: policy.limit_queue("default", cap=3),
        lambda: [policy.put_override("acme", 3), policy.configure("globex", parent="acme")],
    ],
)
def test_between_two_runs_an_overload_stays_late_and_a_cap_stays_an_explanation(cap):
    worker(busy=3)
    due(BOTH)
    add_runs(BOTH, 1, "completed", finished_at=ago(0))
    assert late() == {"default": "problem"}

    cap()

    assert late() == {}


@pytest.mark.parametrize(("rate", "found"), [("1/h", {}), ("1/s", {"default": "warning"})])
@pytest.mark.parametrize("in_queue", [False, True])
def test_a_rate_stays_an_explanation_while_a_new_token_waits_for_a_thread(settings, in_queue, rate, found):
    settings.TENANTFAIR |= {"QUEUE_RATES": {"default": rate}} if in_queue else {"DEFAULT_RATE": rate}
    policy.synchronize()
    worker()
    due("acme", hours=3)
    empty_at = ago(60 + (HOUR if rate == "1/h" else 1))
    Partition.objects.update(bucket_empty_at=empty_at, queue_buckets={"default": empty_at.isoformat()})

    assert late() == found


@pytest.mark.slow
@pytest.mark.parametrize("crowd_hours", [2, 0.75, 0])
@pytest.mark.parametrize("in_group", [False, True])
def test_a_late_queue_is_found_in_the_middle_of_another_queues_crowd(crowd_hours, in_group):
    worker()
    due([f"a{number}" for number in range(1100)], crowd_hours, "slow")
    for tenant in BOTH if in_group else ():
        policy.configure(tenant, parent="holding")
    due(BOTH)
    due([f"z{number}" for number in range(100)], 0, "slow")
    if in_group:
        with connection.cursor() as cursor:  # as after a claim's visit
            cursor.execute(
                "UPDATE tenantfair_nudge SET scope_key = 'holding' WHERE scope_key = ANY(%s)", [BOTH]
            )

    assert late() == {"default": "problem"}
    assert late(among=Partition.objects.exclude(pk__in=BOTH)) == {}


@pytest.mark.slow
def test_a_late_queue_is_found_between_an_older_and_a_newer_crowd():
    worker()
    due([f"a{number}" for number in range(1100)], 2, "slow")
    due(BOTH)
    due([f"z{number}" for number in range(1100)], 0.75, "slow")

    assert late() == {"default": "problem"}


@pytest.mark.parametrize(
    ("tenants", "cap", "finished", "found"),
    [
        (BOTH, 1, 0, {}),
        (BOTH, 2, 0, {"default": "problem"}),
        (BOTH, 1, HOUR, {"default": "problem"}),
        (list("abcde"), 1, 0, {"default": "problem"}),
    ],
    ids=["between two runs", "below the cap", "not served", "too few threads"],
)
def test_beside_a_flood_a_cap_explains_only_the_moment_after_a_run(tenants, cap, finished, found):
    policy_in_force(max_active=cap)
    worker()
    due(tenants)
    add_runs(tenants, 1, "completed", finished_at=ago(finished))

    assert late() == found


def test_runs_in_another_queue_do_not_fill_this_queues_cap():
    policy_in_force(max_active=100, queue_caps={"default": 2})
    worker()
    running(BOTH, queue_name="slow")
    due(BOTH, queue="slow")
    add_runs(BOTH, 1, "completed", finished_at=ago(0), queue_name="slow")
    due(BOTH)

    assert late() == {"default": "problem"}


def test_a_run_behind_one_of_a_paused_task_has_its_own_wait():
    policy.pause_task("shop.report")
    add_runs("acme", wake_at=ago(9 * HOUR), task_path="shop.report")
    due("acme", 2)

    assert hours_waited()["default"] == 2


def test_without_the_setting_there_is_only_the_gauge_of_waits(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_MAX_WAIT": None}
    worker(queues=["default", "idle"])
    due(BOTH)
    due("acme", 3, "slow")

    assert hours_waited().items() >= {"default": 1, "slow": 3, "idle": 0}.items()
    assert late() == gauge(prometheus.QUEUE_LATE) == {}


def test_the_gauge_has_a_bounded_number_of_series():
    for number in range(60):
        due("acme", number, f"q{number:02}")

    waits = hours_waited()

    assert (len(waits), waits["(other)"], waits["slow"]) == (2 + 50 + 1, 59, 0)


@pytest.mark.slow
def test_the_banner_the_page_of_queues_and_the_gauge_agree(admin_client):
    worker()
    running(BOTH, task_path="shop.report")
    due(BOTH)
    due("acme", 6, "slow")

    problem, warning = banner(admin_client)

    assert (problem.level, problem.cause, warning.level) == ("error", "shop.report", "warning")
    assert ("default" in problem.headline, "slow" in warning.headline) == (True, True)
    assert {key for key, value in gauge(prometheus.QUEUE_LATE).items() if value} == set(late().items())
    html = admin_client.get(QUEUES_URL).content.decode()
    assert 'tenantfair-alert">late: over 30 min' in html
    assert "a tenant is late: over 5 h" in html
    anonymous = str(banner(person("view_dashboard")))
    assert "acme" not in anonymous
    assert "shop.report" not in anonymous


@pytest.mark.slow
@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_learn_nothing_about_other_tenants(admin_client):
    worker()
    due(["rival", "globex"], 9, "slow")
    assert banner(admin_client) == []
    due("acme", 48)
    (alone,) = banner(admin_client)

    running("rival")
    due(["rival", "globex"], 96)

    assert banner(admin_client) == [alone]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stalled", "workers_behind"])
def test_findings_and_advice_about_workers_name_the_queue(admin_client, kind):
    worker()
    due(BOTH, queue="slow")
    if kind == "workers_behind":
        running(BOTH, queue_name="slow")

    assert "slow" in banner(admin_client, kind)[0].detail
    assert "Queue: 'slow'." in findings.find(monitoring.read(), kinds=[kind])[0].message
    assert 'h in the queue "slow"' in page_of(admin_client.get(DASHBOARD_URL)).text
    assert runs.explain_tenant("acme").advice.startswith('Add workers or threads for the queue "slow".')


@pytest.mark.parametrize("value", ["1m", {"": "1m"}, {"default": "soon"}, {"default": 0}, {"default": True}])
def test_a_wrong_setting_is_refused(settings, value):
    settings.TENANTFAIR = {"QUEUE_MAX_WAIT": value}

    with pytest.raises(ConfigurationError, match="QUEUE_MAX_WAIT"):
        get_settings()


def test_the_checks_name_a_target_for_an_unknown_queue(settings):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}}

    assert ["'slow'" in each.msg for each in run_checks() if each.id == "tenantfair.W006"] == [True]


def longest_waits(client):
    """Return each row's tenant, and whether its cause and its wait are red."""
    rows = client.get(DASHBOARD_URL).context["waits"]["rows"]
    return [
        (strip_tags(row["tenant"]), "workers_full" in row["cause"], "tenantfair-alert" in row["wait"])
        for row in rows
    ]


def test_longest_waits_begin_with_the_late_queue_and_a_wait_within_its_target_is_not_red(admin_client):
    worker()
    due(["acme", *"abcde"], 4, "slow")
    due(BOTH)
    due("unwatched", 4.5, "other")

    late_rows, others = [(each, True, True) for each in BOTH], [(each, False, False) for each in "abc"]
    rows = longest_waits(admin_client)
    assert (sorted(rows[:2]), rows[2:]) == (late_rows, [("unwatched", True, False), *others])


def test_the_advice_to_pause_a_task_also_leads_to_a_cap(admin_client):
    worker()
    running([*"abcd"], task_path="shop.imports")
    due(BOTH)

    (alert,) = banner(admin_client)

    assert "Cap long runs" in alert.detail
