"""The banner, the health check and the gauges agree, and the banner names only what its reader may see."""

import json
import re
from contextlib import suppress
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.urls import reverse

from tenantfair import audit, monitoring, policy
from tenantfair.models import AuditEntry, Batch, PeriodicTask
from tenantfair.monitoring import backlog, prometheus, retries
from tenantfair.runs.outcomes import EXPIRY_ERROR
from tests.support.admin_pages import DASHBOARD_URL, page_of, person
from tests.support.factories import policy_in_force, worker_status
from tests.support.monitoring.figures import add_runs, ago, take_a_pass

pytestmark = pytest.mark.django_db

HOUR = 3600


@pytest.fixture(autouse=True)
def healthy():
    policy_in_force()
    worker_status(seen_at=ago(-HOUR))


def trouble(tenant):
    """Give a tenant one problem or warning of each kind that tasks can cause."""
    errors = [{"exception_class_path": "builtins.ImportError", "traceback": "secret"}]
    own = {"task_path": f"{tenant}.<b>work", "errors": errors}
    add_runs(tenant, 30, "failed", finished_at=ago(1200), **own)
    add_runs(tenant, 5, "failed", finished_at=ago(0), **own)
    add_runs(tenant, 1, "poisoned", **own)
    add_runs(tenant, 5, "scheduled", failures=4, **own)
    add_runs(tenant, 1, "scheduled", claim_abandons=1, **own)
    add_runs(tenant, 1, "claimed", claimed_at=ago(-HOUR), last_attempted_at=ago(2 * HOUR), **own)
    add_runs(tenant, 1, wake_at=ago(HOUR))
    add_runs(tenant, 1, "cancelled", finished_at=ago(0), expires_at=ago(1), errors=[EXPIRY_ERROR])
    # The tenant's newest finished runs are old, so its backlog stands still.
    add_runs(tenant, 4, "completed")
    Batch.objects.create(scope_key=tenant, enqueued_at=ago(30 * HOUR), unfinished=1)
    policy.put_override(tenant, 1)
    policy.configure(tenant, max_backlog=5)
    PeriodicTask.objects.create(
        tenant=tenant, name=f"{tenant}'s", task="gone", every=60, last_error="<b>gone"
    )


KINDS = [
    *("runs_poisoned", "task_not_runnable", "runs_failing", "retry_loop", "schedule_not_firing"),
    *("slow_run", "long_at_cap", "runs_expired", "quota_full", "old_batch"),
]


def alerts(client):
    return {alert.kind: alert for alert in client.get(DASHBOARD_URL).context["alerts"]}


def test_all_three_report_the_same(admin_client):
    trouble("acme")
    out = StringIO()
    with suppress(CommandError):
        call_command("tenantfair_health", "--format=json", "--timeout=1m", stdout=out)

    health = json.loads(out.getvalue())
    gauges = {prometheus.PROBLEM, prometheus.WARNING}
    samples = prometheus.samples(monitoring.read(), top_tenants=0)
    assert list(alerts(admin_client)) == KINDS
    assert [each["kind"] for each in health["problems"] + health["warnings"]] == KINDS
    assert [each.labels[0] for each in samples if each.gauge in gauges and each.value] == KINDS


@pytest.mark.slow
def test_each_line_names_its_cause_as_text_and_leads_to_it(admin_client):
    trouble("acme")

    found = alerts(admin_client)

    assert b"<b>" not in admin_client.get(DASHBOARD_URL).content
    assert found["task_not_runnable"].headline == "Workers cannot import a task."
    assert found["retry_loop"].cause == "acme.<b>work: ImportError"
    assert found["schedule_not_firing"].cause == "acme's: <b>gone"
    for alert in found.values():
        assert "acme" in page_of(admin_client.get(alert.url)).text, alert.kind


def test_without_further_permissions_no_line_has_a_name_or_a_link():
    trouble("acme")

    found = alerts(person("view_dashboard"))

    assert list(found) == KINDS
    assert "acme" not in str(found)
    assert not any(alert.url for alert in found.values())


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_get_the_findings_of_their_own_tenants(admin_client):
    trouble("rival")
    assert not alerts(admin_client)

    trouble("acme")

    assert list(alerts(admin_client)) == sorted(KINDS, key=monitoring.findings.KINDS.index)
    assert "rival" not in str(alerts(admin_client))


@pytest.mark.parametrize(
    ("kind", "pause", "resume"),
    [
        ("domain_paused", policy.pause_domain, policy.resume_domain),
        ("queues_paused", lambda: policy.pause_queue("mail"), lambda: policy.resume_queue("mail")),
        ("tasks_paused", lambda: policy.pause_task("shop.sync"), lambda: policy.resume_task("shop.sync")),
        ("tenants_paused", lambda: policy.pause("acme"), lambda: policy.resume("acme")),
    ],
)
def test_a_pause_shows_its_age_and_its_author(admin_client, kind, pause, resume):
    with audit.acting_as("earlier"):
        pause()
        resume()
    AuditEntry.objects.update(at=ago(9 * HOUR))
    with audit.acting_as("ann"):
        pause()
    AuditEntry.objects.filter(actor="ann").update(at=ago(3 * HOUR))
    with audit.acting_as("later"):
        policy.put_default(7)
        policy.put_override("acme", 2)

    assert re.fullmatch(r"Paused 3 h ([1-9]\d* min )?ago by ann\.", alerts(admin_client)[kind].detail)
    assert re.fullmatch(r"Paused 3 h ([1-9]\d* min )?ago\.", alerts(person("view_dashboard"))[kind].detail)

    AuditEntry.objects.all().delete()
    assert alerts(admin_client)[kind].detail == ""


def test_of_several_pauses_the_oldest_is_shown(admin_client):
    for actor, queue in (("ann", "mail"), ("bob", "default")):
        with audit.acting_as(actor):
            policy.pause_queue(queue)
            policy.pause(queue)

    for kind in ("queues_paused", "tenants_paused"):
        assert re.fullmatch(r"The oldest pause: .* by ann\.", alerts(admin_client)[kind].detail)


def test_behind_a_backlog_the_tile_says_which_runs_it_has_examined(admin_client, monkeypatch):
    monkeypatch.setattr(retries, "WINDOW", 2)
    add_runs("acme", 4)
    assert "Retrying 0 among the runs that are due first" in page_of(admin_client.get(DASHBOARD_URL)).text

    add_runs("globex", 1, failures=25)
    text = page_of(admin_client.get(DASHBOARD_URL)).text
    assert "1 unfinished run keeps failing" in text
    assert "Retrying 1+" in text


def test_the_survey_counts_the_retrying_runs_behind_a_backlog(admin_client, monkeypatch):
    monkeypatch.setattr(retries, "WINDOW", 2)
    monkeypatch.setattr(backlog, "RUNS_PER_STEP", 3)
    add_runs("acme", 4, wake_at=ago(60))
    take_a_pass()
    assert "Retrying 0 Failed" in page_of(admin_client.get(DASHBOARD_URL)).text

    add_runs("globex", 5, failures=1, wake_at=ago(30))
    add_runs("globex", 1, failures=1, wake_at=ago(-600))
    add_runs("globex", 1, failures=1, past_failures=1, wake_at=ago(30))
    for _ in range(2):
        take_a_pass()
    assert "Retrying ~6" in page_of(admin_client.get(DASHBOARD_URL)).text


def test_behind_a_backlog_the_tenants_page_says_the_same(admin_client, monkeypatch):
    monkeypatch.setattr(retries, "WINDOW", 2)
    add_runs("acme", 4)
    page = page_of(admin_client.get(reverse("admin:tenantfair_partition_change", args=["acme"])))
    assert "Retrying 0 among the runs that are due first" in page.text
