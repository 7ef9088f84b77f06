"""The dashboard says what is wrong, who waits and what failed, and each number leads to its runs."""

from __future__ import annotations

import html
import re
from datetime import timedelta

import pytest
from django.db import connection
from django.test import Client
from django.utils import timezone, translation

from tenantfair import policy, runs
from tenantfair.admin.dashboard import tables
from tenantfair.models import Run
from tenantfair.monitoring import activity
from tests.support.admin_pages import (
    DASHBOARD_URL,
    EVERYTHING,
    OVERVIEW_URL,
    Page,
    page_of,
    partition_url,
    partitions_url,
    person,
)
from tests.support.db.threads import in_django_thread
from tests.support.factories import claim, policy_in_force, run_in, worker_status
from tests.support.monitoring.figures import add_runs, were_due

pytestmark = pytest.mark.django_db

TIMEOUT = [{"exception_class_path": "builtins.TimeoutError", "traceback": "secret"}]


@pytest.fixture(autouse=True)
def in_force() -> None:
    policy_in_force()


@pytest.fixture
def staff() -> Client:
    return person(*EVERYTHING, "view_workerstatus", "view_lease")


def ago(**span: float):
    return timezone.now() - timedelta(**span)


def running(tenant: str, minutes: int = 0, **columns) -> Run:
    now = timezone.now()
    return run_in(
        "claimed", tenant_id=tenant, claimed_at=now, last_attempted_at=ago(minutes=minutes), **columns
    )


def due(tenant: str, **span: float) -> Run:
    return run_in("queued", tenant_id=tenant, wake_at=ago(**span or {"seconds": 1}))


def failed(tenant: str, task: str, number: int = 1, *, minutes: int = 1) -> None:
    """Store failed runs, and count them as a worker does."""
    tally = activity.Tally()
    for _ in range(number):
        run_in("failed", tenant_id=tenant, task_path=task, errors=TIMEOUT, finished_at=ago(minutes=minutes))
        tally.add_failure(task, "builtins.TimeoutError")
    activity.record(tally, age=timedelta(minutes=minutes))


def dashboard(client: Client, query: str = ""):
    with connection.cursor() as cursor:
        cursor.execute("SELECT tenantfair_fold()")
    response = client.get(DASHBOARD_URL + query)
    assert response.status_code == 200
    return response


def section(response, name: str) -> Page:
    return Page(re.search(rf'id="tenantfair-{name}".*?>(.*?)</section>', response.content.decode(), re.S)[1])


def alerts(client: Client) -> dict:
    return {alert.kind: alert for alert in dashboard(client).context["alerts"]}


def tiles(response) -> dict:
    return {tile.label: tile for tile in response.context["tiles"]}


def listed(client: Client, url: str) -> list:
    return list(client.get(url).context["cl"].result_list)


class TestPlace:
    def test_it_is_first_in_the_index_and_keeps_the_overviews_address(self, admin_client: Client) -> None:
        (app,) = admin_client.get("/admin/tenantfair/").context["app_list"]

        assert app["models"][0]["admin_url"] == DASHBOARD_URL
        assert admin_client.get(OVERVIEW_URL).context["tiles"] == dashboard(admin_client).context["tiles"]

    @pytest.mark.parametrize("permission", ["view_dashboard", "view_partition", "override_cap"])
    def test_each_of_these_permissions_opens_it(self, permission: str) -> None:
        client = person(permission)

        assert DASHBOARD_URL in page_of(client.get("/admin/")).links
        assert "No worker is running." in page_of(dashboard(client)).text

    def test_other_permissions_do_not(self) -> None:
        client = person("view_run", "view_policy", "change_partition")

        assert DASHBOARD_URL not in page_of(client.get("/admin/")).links
        assert client.get(DASHBOARD_URL).status_code == 403

    def test_its_own_permission_shows_no_tenant_or_task_and_no_dead_link(self) -> None:
        running("acme", task_path="shop.secret")
        due("acme")
        failed("acme", "shop.secret")
        policy.pause("acme")

        response = dashboard(person("view_dashboard"))

        assert not re.search("acme|secret", response.content.decode())
        assert {link for link in page_of(response).links if "/tenantfair/" in link} <= {
            "/admin/tenantfair/",
            DASHBOARD_URL,
        }
        assert tiles(response)["failed"].value == "1"

    def test_it_reloads_on_request(self, staff: Client) -> None:
        assert "Refresh" not in dashboard(staff).headers
        assert dashboard(staff, "?refresh").headers["Refresh"] == "15"


class TestBanner:
    def test_a_healthy_domain_has_no_alert(self, staff: Client) -> None:
        worker_status()

        assert "No problems were found." in page_of(dashboard(staff)).text

    def test_dead_workers_are_reported_once_with_their_leases(self, staff: Client) -> None:
        worker_status(seen_at=ago(seconds=90))
        run_in("claimed")
        due("globex", minutes=5)

        found = alerts(staff)

        assert {kind: alert.url for kind, alert in found.items()} == {
            "no_worker": "/admin/tenantfair/workerstatus/",
            "expired_leases": "/admin/tenantfair/lease/",
        }

    @pytest.mark.parametrize(
        ("worker", "kind", "words"),
        [
            ({"busy": 4}, "stalled", "All threads are busy"),
            ({"busy": 0}, "stalled", "despite free threads"),
            ({"queues": ["mail"]}, "queue_unserved", 'No worker serves the queue "default"'),
        ],
    )
    def test_unserved_work_is_reported(self, staff: Client, worker: dict, kind: str, words: str) -> None:
        worker_status(**worker)
        due("acme", minutes=5)

        assert alerts(staff).keys() == {kind}
        assert words in page_of(dashboard(staff)).text

    def test_rising_failures_lead_to_the_failed_runs(self, staff: Client) -> None:
        worker_status()
        for tenant in "abcdef":
            failed(tenant, "shop.sync")

        alert = alerts(staff)["failures_rising"]

        assert alert.detail == "6 runs failed in the last 5 minutes."
        assert len(listed(staff, alert.url)) == 6

    def test_a_pause_leads_to_where_it_is_lifted(self, staff: Client) -> None:
        policy.pause_domain()
        policy.pause("acme")
        assert alerts(staff)["domain_paused"].url == "/admin/tenantfair/policy/"
        assert alerts(staff)["tenants_paused"].url == partition_url("acme")

        policy.pause("globex")
        alert = alerts(staff)["tenants_paused"]
        assert (alert.headline, len(listed(staff, alert.url))) == ("2 tenants are paused.", 2)

    def test_a_new_domain_is_told_from_a_legacy_one(self, staff: Client) -> None:
        policy_in_force(admission_mode="legacy")
        assert alerts(staff).keys() == {"no_worker", "legacy"}

        policy_in_force(admission_mode="legacy", max_active=None, policy_version=0, initialized_at=None)
        assert alerts(staff).keys() == {"no_worker", "not_initialized"}

    def test_a_role_without_the_monitoring_tables_still_gets_its_pages(self, staff: Client) -> None:
        running("acme")
        with connection.cursor() as cursor:
            cursor.execute("SELECT tenantfair_fold()")
            cursor.execute("CREATE ROLE dashboard_reader")
            cursor.execute("GRANT ALL ON ALL TABLES IN SCHEMA public TO dashboard_reader")
            cursor.execute("REVOKE ALL ON tenantfair_workerstatus FROM dashboard_reader")
            cursor.execute("SET LOCAL ROLE dashboard_reader")

        assert "The figures cannot be read." in page_of(staff.get(OVERVIEW_URL)).text
        assert [tenant.pk for tenant in listed(staff, partitions_url("?o=4"))] == ["acme"]


class TestFigures:
    def test_each_tile_leads_to_as_many_rows_as_it_counts(self, staff: Client) -> None:
        worker_status()
        for tenant in ("acme", "globex", None):
            running(tenant)
        for state in ("queued", "queued", "queued", "ready", "scheduled", "waiting", "failed", "poisoned"):
            run_in(state)
        run_in("scheduled", failures=1)

        found = tiles(dashboard(staff))

        expected = {"tenants": 3, "running": 3, "due": 4, "retrying": 1, "failed": 2, "workers": 1}
        assert {label: int(tile.value) for label, tile in found.items()} == expected
        assert {label: len(listed(staff, tile.url)) for label, tile in found.items()} == expected

    @pytest.mark.slow
    @pytest.mark.parametrize("minutes", [1, 3 * 24 * 60], ids=["just now", "days ago"])
    def test_dead_workers_and_failures_that_they_never_counted(self, staff: Client, minutes: int) -> None:
        worker_status(seen_at=ago(seconds=90))
        running("acme")
        for tenant in ("acme", "acme", "globex"):
            run_in("claimed", tenant_id=tenant)
            due(tenant, minutes=2)
        run_in("scheduled")
        when = ago(minutes=minutes)
        for task in ["shop.sync"] * 120 + ["shop.mail"] * 48:
            run_in("failed", task_path=task, errors=TIMEOUT, finished_at=when)
        for _ in range(2):
            run_in("poisoned", task_path="shop.sync", errors=TIMEOUT, poisoned_at=when)

        response = dashboard(staff)

        kinds = {
            "no_worker",
            "expired_leases",
            "runs_poisoned",
            *(["runs_failing"] if minutes == 1 else []),
        }
        assert {alert.kind for alert in response.context["alerts"]} == kinds
        assert [tiles(response)[name].value for name in ("running", "failed")] == ["4", "170"]
        assert response.context["activity"]["charts"][1].value == ("170" if minutes == 1 else "0")
        groups = re.findall(r"(\w+) \S*(TimeoutError|Poisoned) (\d+)", section(response, "failures").text)
        assert groups == [
            ("sync", "TimeoutError", "120"),
            ("mail", "TimeoutError", "48"),
            ("sync", "Poisoned", "2"),
        ]
        links = re.findall(r'href="([^"]*/run/\?state[^"]*)"[^>]*>(.*?)</a>', response.content.decode(), re.S)
        counts = [(url, re.search(r"^\d+\b", Page(text).text)) for url, text in links]
        shown = {html.unescape(url): int(count[0]) for url, count in counts if count}
        assert len(shown) >= 11
        assert {url: staff.get(url).context["cl"].result_count for url in shown} == shown

    def test_a_retried_run_leaves_its_group_and_stays_in_the_chart(self, staff: Client) -> None:
        failed("acme", "shop.sync", 3)
        runs.retry(Run.objects.earliest("id").run_id)

        response = dashboard(staff)

        assert "TimeoutError 2" in section(response, "failures").text
        assert response.context["activity"]["charts"][1].value == "3"

    def test_many_failures_are_estimated_from_the_workers_counts(self, staff: Client, monkeypatch) -> None:
        monkeypatch.setattr(tables, "LATEST_FAILURES", 3)
        failed("acme", "shop.sync", 5, minutes=9)
        run_in("failed", task_path="shop.mail", errors=TIMEOUT, finished_at=ago(minutes=1))

        text = section(dashboard(staff), "failures").text

        assert re.findall(r"(\w+) TimeoutError (\S+)", text) == [("sync", "~5"), ("mail", "1+")]

    def test_waits_are_split_by_cause_with_the_longest_first(self, staff: Client) -> None:
        worker_status(busy=4)
        for tenant, hours in (("patient", 1), ("held", 2), ("capped", 3), ("older", 4)):
            due(tenant, hours=hours)
        run_in("scheduled", tenant_id="later")
        running("capped")
        policy.put_override("capped", 1)
        policy.pause("held")

        waits = section(dashboard(staff), "waits")

        assert waits.text.endswith(
            "older workers full 4 h 1 patient workers full 1 h 1 capped at its cap 3 h 1 held paused 2 h 1"
        )
        assert [tenant.pk for tenant in listed(staff, waits.links[0])][:2] == ["older", "capped"]

    def test_without_a_worker_each_tenant_is_listed_once_for_that_cause(self, staff: Client) -> None:
        policy.put_override("capped", 1)
        run_in("claimed", tenant_id="capped", claimed_at=ago(minutes=2))
        due("capped", hours=2)
        run_in("claimed", tenant_id="lost", claimed_at=ago(hours=1))
        due("held", hours=3)
        policy.pause("held")

        assert section(dashboard(staff), "waits").text.endswith(
            "Due capped no worker 2 h 1 lost no worker 1 h 1 expired held paused 3 h 1"
        )

    @pytest.mark.parametrize(("busy", "rest"), [(1, "idle threads"), (4, "between two runs")])
    def test_a_late_report_of_a_worker_contradicts_no_figure(self, staff: Client, busy, rest) -> None:
        worker_status(threads=4, busy=busy)
        running("acme")
        running("acme")

        response = dashboard(staff)

        assert (tiles(response)["running"].value, tiles(response)["workers"].details) == ("2", ["4 threads"])
        assert section(response, "shares").text.endswith(f"acme 50 % 2 {rest} 50 % 2")

    def test_failed_attempts_count_before_a_run_has_failed(self, staff: Client) -> None:
        for failures in (300, 400):
            run_in("scheduled", task_path="shop.sync", failures=failures, errors=TIMEOUT)
        activity.record(activity.Tally(starts=700, retried=700))

        response = dashboard(staff)

        chart, table = response.context["activity"]["charts"][1], section(response, "failures")
        assert (chart.value, chart.note) == ("700", "0 permanent (0.00 %)")
        assert table.text.endswith("sync TimeoutError 2 retrying 700 failed attempts")
        assert len(listed(staff, chart.url)) == len(listed(staff, table.links[-1])) == 2

    def test_shares_are_parts_of_all_threads(self, staff: Client) -> None:
        worker_status(threads=10)
        for tenant in ("acme", "acme", "acme", "globex"):
            running(tenant)

        assert section(dashboard(staff), "shares").text.endswith(
            "acme 30 % 3 globex 10 % 1 idle threads 60 % 6"
        )

    @pytest.mark.parametrize(
        ("busy", "rest"),
        [
            (7, "reserved for quiet tenants 30 % 3"),
            (5, "idle threads 20 % 2 reserved for quiet tenants 30 % 3"),
        ],
    )
    def test_idle_threads_that_are_reserved_are_called_so(self, staff, busy, rest):
        worker_status(threads=10, busy=busy, reserve=3)
        for _ in range(busy):
            running("acme")

        assert section(dashboard(staff), "shares").text.endswith(f"% {busy} {rest}")

    def test_failures_are_grouped_and_lead_to_their_runs_and_to_a_retry(self, staff: Client) -> None:
        failed("acme", "shop.sync", 3)
        failed("acme", "shop.mail", 4, minutes=180)

        hour, day = (section(dashboard(staff, f"?period={name}"), "failures") for name in ("hour", "day"))

        assert re.findall(r"(\w+) TimeoutError (\d)", hour.text) == [("sync", "3")]
        assert re.findall(r"(\w+) TimeoutError (\d)", day.text) == [("mail", "4"), ("sync", "3")]
        *_, group, retry = hour.links
        assert len(listed(staff, group)) == 3
        assert "3 runs" in page_of(staff.get(retry)).text
        assert retry not in page_of(dashboard(person("view_partition", "view_run", name="reader"))).links

    def test_the_run_that_started_first_is_on_top(self, staff: Client) -> None:
        running("acme", 1)
        oldest = running("globex", 90)

        longest = section(dashboard(staff), "longest")

        assert re.findall("acme|globex|1 h 30 min", longest.text) == ["globex", "1 h 30 min", "acme"]
        assert staff.get(longest.links[1]).context["original"] == oldest


class TestCharts:
    def test_they_sum_up_the_period_and_have_a_table(self, staff: Client) -> None:
        activity.record(activity.Tally(starts=1200, completed=3, total_wait=300, max_wait=90))
        activity.record(activity.Tally(starts=300, total_wait=2700, max_wait=9), age=timedelta(hours=5))
        failed("acme", "shop.sync", minutes=0)

        hour, day = (dashboard(staff, f"?period={name}") for name in ("hour", "day"))

        assert [(chart.value, chart.note) for chart in hour.context["activity"]["charts"]] == [
            ("1,200", f"last minute: {hour.context['activity']['rows'][1][2]} started"),
            ("1", "25.00 % of finished runs"),
            ("250 ms", "on average, at most 1.5 min"),
        ]
        assert [chart.value for chart in day.context["activity"]["charts"]] == ["1,500", "1", "2 s"]
        assert re.search(r"\d\d:\d\d - 1,200 [01] 0 250 ms 1.5 min", section(hour, "activity").text)

    def test_a_bar_is_as_high_as_its_axis_says(self, staff: Client) -> None:
        activity.record(activity.Tally(starts=30), age=timedelta(minutes=10))

        plot = dashboard(staff).context["activity"]["charts"][0].plot

        assert [tick.label for tick in plot.y_ticks] == ["0", "20", "40"]
        assert max(float(bar.height) for bar in plot.bars) == plot.height * 30 / 40
        assert (len(plot.bars), len(plot.x_ticks)) == (60, 4)

    def test_coordinates_are_not_localized(self, staff: Client, settings) -> None:
        settings.USE_THOUSAND_SEPARATOR = True
        activity.record(activity.Tally(starts=7, total_wait=1, max_wait=1))

        with translation.override("de"):
            page = dashboard(staff).content.decode()

        assert not re.search(r' (x|y|x1|y1|width|height)="[^"]*,', page)

    @pytest.mark.parametrize("query", ["", "?period=day", "?period=%00"])
    def test_they_are_drawn_without_any_activity(self, staff: Client, query: str) -> None:
        assert dashboard(staff, query).content.count(b'role="img" aria-label="') == 3


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_see_their_own_figures_and_none_of_the_domain(admin_client: Client) -> None:
    worker_status(threads=77, busy=77)
    for tenant, number in (("acme", 1), ("rival", 6)):
        for _ in range(number):
            running(tenant, task_path=f"{tenant}.work")
            due(tenant, minutes=5)
        failed(tenant, f"{tenant}.sync", number)
    run_in("claimed", tenant_id="rival")
    policy.pause("rival")

    response = dashboard(admin_client)

    assert not re.search(r"rival|\b77\b|<figure", response.content.decode().split('id="content-main"')[1])
    assert {label: tile.value for label, tile in tiles(response).items()} == {
        "tenants": "1",
        "running": "1",
        "due": "1",
        "retrying": "0",
        "failed": "1",
    }
    assert response.context["alerts"] == []
    assert section(response, "shares").text.endswith("acme 100 % 1")
    assert "acme. sync TimeoutError 1" in section(response, "failures").text


@pytest.mark.parametrize(
    ("typed", "url"),
    [
        (" acme ", partition_url("acme")),
        ("acm", partitions_url("?q=acm")),
        ("a\0&b", partitions_url("?q=a%00%26b")),
    ],
)
def test_a_typed_id_leads_to_the_tenant_or_to_the_search(staff: Client, typed: str, url: str) -> None:
    policy.put_override("acme", 2)

    assert staff.get(DASHBOARD_URL, {"tenant": typed}).headers["Location"] == url


def test_staff_who_may_not_view_tenants_cannot_probe_for_one() -> None:
    policy.put_override("acme", 2)

    response = person("view_dashboard").get(DASHBOARD_URL, {"tenant": "acme"})

    assert response.status_code == 200
    assert b'name="tenant"' not in response.content


@pytest.mark.django_db(transaction=True)
def test_a_start_while_the_page_is_read_is_in_none_of_its_figures(staff: Client, monkeypatch) -> None:
    running("early")
    longest_runs = tables.longest_runs

    def start_another_afterwards(*arguments):
        table = longest_runs(*arguments)
        in_django_thread(lambda: running("late")).result()
        return table

    monkeypatch.setattr(tables, "longest_runs", start_another_afterwards)

    assert len(dashboard(staff).context["shares"]["rows"]) == 1
    assert Run.objects.count() == 2


@pytest.mark.parametrize("snoozing", [0, 5])
def test_a_backlog_that_only_snoozes_is_not_said_to_drain(admin_client, snoozing):
    worker_status(busy=4, seen_at=ago(seconds=-3600))
    add_runs("acme", 3, wake_at=ago(seconds=0))
    add_runs("acme", snoozing, "scheduled", started_at=ago(seconds=3600), last_attempted_at=ago(seconds=1))
    were_due([30, 20, 10])

    assert ("drains in about" in page_of(admin_client.get(DASHBOARD_URL)).text) == (not snoozing)


def test_a_backlog_behind_a_rate_is_not_said_to_drain_as_fast_as_its_burst(admin_client):
    worker_status(busy=4, seen_at=ago(seconds=-3600))
    policy.configure("acme", rate="1/h", burst=1)
    add_runs("acme", 4, wake_at=ago(seconds=5))
    assert len(claim(4).leases) == 1
    were_due([30, 20, 10])

    assert "drains in about" not in page_of(admin_client.get(DASHBOARD_URL)).text
