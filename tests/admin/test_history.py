"""The history names the admin's user, needs its permission, and keeps to the visible tenants."""

import re

import pytest
from django.urls import reverse

from tenantfair import audit, policy, runs
from tenantfair.admin.base import counts
from tenantfair.admin.base.markup import exact_time
from tenantfair.models import AuditEntry
from tests.support.admin_pages import act_on_tenants, ask, page_of, partition_url, person
from tests.support.factories import policy_in_force

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def changes(db):
    policy_in_force(max_active=4)
    with audit.acting_as("<b>billing</b>"):
        policy.put_override("acme", 7)
        policy.configure("acme", parent="globex")
    with audit.acting_as("sales"):
        policy.put_override("globex", 31)
        policy.put_default(17)


def history_url(query=""):
    return reverse("admin:tenantfair_auditentry_changelist") + query


def test_an_action_in_the_admin_is_recorded_as_its_user():
    act_on_tenants(person("override_cap", name="night shift"), "pause_scopes", "acme")

    entry = AuditEntry.objects.latest("at")
    assert (entry.actor, entry.scope_key, entry.after) == ("night shift", "acme", {"paused": True})


def test_a_tenants_page_and_list_show_its_own_changes_as_text():
    client = person("view_partition", "view_auditentry")

    for address in (partition_url("acme"), history_url("?scope_key=acme"), history_url("?q=acme")):
        page = page_of(client.get(address))
        assert "<b>billing</b>" in page.text
        assert "not set → 7" in page.text
        assert "sales" not in page.text
        assert page.forbidden == []


def test_the_history_needs_its_permission():
    client = person("view_partition")

    assert "billing" not in page_of(client.get(partition_url("acme"))).text
    assert client.get(history_url()).status_code == 403


def test_no_one_changes_the_history(admin_client):
    entry = AuditEntry.objects.first()
    answers = [
        admin_client.post(reverse(f"admin:tenantfair_auditentry_{view}", args=args)).status_code
        for view, args in (("add", []), ("change", [entry.pk]), ("delete", [entry.pk]))
    ]

    assert answers == [403, 404, 404]
    assert admin_client.get(history_url("?scope_key=%00")).status_code == 400


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_see_neither_other_tenants_nor_the_policy():
    client = person("view_partition", "view_auditentry")

    for address in (history_url(), partition_url("acme")):
        text = page_of(client.get(address)).text
        assert "not set → 7" in text
        assert "globex" not in text
        assert "sales" not in text


@pytest.mark.parametrize("term", ["ada", "imports", "shop.sync"])
def test_the_search_finds_an_actor_a_queue_and_a_task(admin_client, term):
    with audit.acting_as("ada"):
        policy.put_override("acme", 4)
    policy.pause_queue("imports")
    policy.pause_task("shop.sync")

    (entry,) = admin_client.get("/admin/tenantfair/auditentry/", {"q": term}).context["cl"].result_list

    assert term in f"{entry.actor} {entry.after}"


def test_a_search_goes_through_the_history_once(admin_client):
    response, statements = ask(admin_client, history_url("?q=acme"))

    assert "not set → 7" in page_of(response).text
    assert sum("shell:acme" in statement for statement in statements) == 1


def test_a_search_with_too_many_matches_lists_the_newest(admin_client, monkeypatch):
    monkeypatch.setattr(counts, "DEPTH", 2)
    with audit.acting_as("ada"):
        for cap in range(1, 6):
            policy.put_override("acme", cap)

    changelist = admin_client.get(history_url("?q=ada")).context["cl"]

    assert [entry.after["max_active"] for entry in changelist.result_list][:2] == [5, 4]
    assert changelist.paginator.is_capped


@pytest.mark.parametrize(("term", "found"), [("export", 2), ("shop.export", 2), ("port", 0), ("nightly", 1)])
def test_a_task_is_found_by_its_short_name_and_a_periodic_task_by_its_name(admin_client, term, found):
    policy.pause_task("shop.export")
    audit.record("run_now", using="default", after={"periodic_task": "nightly", "task": "shop.export"})

    assert admin_client.get(history_url(), {"q": term}).context["cl"].result_count == found


def test_values_are_shown_in_words(admin_client):
    policy.limit_queue("exports", cap=2, rate="5/s")
    end = policy.pause_queue("exports", until="1h").queue_pause_ends["exports"]
    runs.cancel_many(tenant_id="acme", state="due")

    text = page_of(admin_client.get(history_url())).text

    assert "queue limits: not set → exports (cap 2, rate 5/s" in text
    assert f"exports {exact_time(end)}" in text
    assert not re.search(r"[{\[]|micros|unique key|locked", text)
