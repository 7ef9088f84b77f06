"""A page names a pause once, with its age, and for readers of the history with its author and reason."""

from datetime import timedelta

import pytest
from django.utils import timezone

from tenantfair import policy
from tenantfair.admin.base.markup import exact_time
from tenantfair.models import AuditEntry
from tests.support.admin_pages import (
    POLICY_URL,
    act_on_tenants,
    page_of,
    partition_url,
    partitions_url,
    person,
    run_url,
)
from tests.support.db.many_databases import EAST
from tests.support.factories import policy_in_force, run_in

pytestmark = pytest.mark.django_db(transaction=True)


def pause(client, tenant="acme", **typed):
    return act_on_tenants(client, "pause_scopes", tenant, **typed)


@pytest.fixture
def ada():
    policy_in_force()
    return person("override_cap", "change_policy", "view_run", "view_auditentry", "view_queue", name="ada")


def test_a_paused_tenant_says_so_once_with_author_and_reason(ada):
    run = run_in("queued")
    assert "reason" in page_of(ada.get(partition_url("acme"))).fields

    pause(ada, reason="<b>unpaid\a")

    for address in (partition_url("acme"), run_url(run.pk)):
        text = page_of(ada.get(address)).text
        assert text.count("tenant is paused") == 1
        assert "s ago by ada. Reason: <b>unpaid\\x07 Resume the tenant." in text
    text = page_of(person("view_partition").get(partition_url("acme"))).text
    assert "s ago. Resume the tenant." in text
    assert "unpaid" not in text


def test_the_reason_of_an_earlier_pause_is_not_shown(ada):
    run = run_in("queued")
    pause(ada, reason="unpaid")
    policy.resume("acme")
    pause(ada)

    assert "ago by ada. Resume the tenant." in page_of(ada.get(run_url(run.pk))).text


def hours_left():
    end = policy.inspect("acme").paused_until
    return end and round((end - timezone.now()) / timedelta(hours=1))


def test_the_action_takes_a_length_and_the_pages_show_the_end(ada, admin_client):
    run_in("queued")
    for address in (partition_url("acme"), partitions_url()):
        assert "pause_for" in page_of(ada.get(address)).fields

    for length, hours in [("2h", 2), ("1h", 2), ("3h", 3)]:
        pause(ada, pause_for=length)
        assert (policy.inspect("acme").paused, hours_left()) == (True, hours)

    sentence = f"The pause ends at {exact_time(policy.inspect('acme').paused_until)}. Paused"
    for address in (partition_url("acme"), "/admin/tenantfair/dashboard/"):
        assert sentence in page_of(admin_client.get(address)).text


def test_the_banner_names_an_end_only_if_every_pause_has_one(ada, admin_client):
    policy.pause("acme", until="1h")
    last = policy.pause("globex", until="2h").paused_until
    assert (
        f"last pause ends at {exact_time(last)}"
        in page_of(admin_client.get("/admin/tenantfair/dashboard/")).text
    )

    policy.pause("acme")

    assert "pause ends" not in page_of(admin_client.get("/admin/tenantfair/dashboard/")).text


@pytest.mark.parametrize("length", ["2", "soon", "0s", "\0"])
def test_an_unreadable_length_pauses_nothing(ada, length):
    run_in("queued")

    answered = pause(ada, pause_for=length, reason="unpaid")

    assert answered.context["form"].errors.keys() == {"pause_for"}
    assert page_of(answered).fields["reason"] == ["unpaid"]
    assert not policy.inspect("acme").paused


def test_the_form_sets_an_end_and_keeps_it_through_other_edits(ada):
    run_in("queued")

    def save(**fields):
        version = policy.inspect("acme").override_version
        return ada.post(partition_url("acme"), {"weight": 1, "expected_version": version, **fields})

    assert "Pause too" in page_of(save(pause_for="2h")).text
    assert not policy.inspect("acme").paused
    for fields, hours in [({"pause_for": "2h"}, 2), ({"weight": 2}, 2), ({"pause_for": "5h"}, 5)]:
        assert save(_enter="", **fields).status_code == 302
        assert hours_left() == hours


def test_a_pause_of_all_tenants_has_its_reason_too(ada):
    fields = {"max_active": 10, "scan_budget": 32, "expected_version": 1}

    answered = ada.post(POLICY_URL, {**fields, "_pause": "", "reason": "migration"}, follow=True)

    assert "ago by ada. Reason: migration" in page_of(answered).text


def test_the_reason_stays_on_the_tenants_database(east, admin_client):
    policy.put_override("emca", 2, using=EAST)

    pause(admin_client, "emca", query=f"?database={EAST}", reason="unpaid")

    answered = admin_client.get(partition_url("emca") + f"?database={EAST}")
    assert "by admin. Reason: unpaid" in page_of(answered).text
    assert not AuditEntry.objects.filter(action="pause_reason")


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_tenants_page_has_one_pause_control_and_saving_keeps_the_pause(ada, is_paused):
    run_in("queued")
    (policy.pause if is_paused else policy.resume)("acme")
    shown = ada.get(partition_url("acme"))
    assert 'type="checkbox" name="paused"' not in shown.text

    assert ada.post(partition_url("acme"), page_of(shown).fields | {"weight": 3}).status_code == 302

    assert (policy.inspect("acme").weight, policy.inspect("acme").paused) == (3, is_paused)


def test_a_form_that_is_older_than_a_pause_does_not_undo_it(ada):
    run_in("queued")
    fields = page_of(ada.get(partition_url("acme"))).fields
    policy.pause("acme")

    assert "changed in the meantime" in ada.post(partition_url("acme"), fields | {"weight": 3}).text
    assert policy.inspect("acme").paused


def test_enter_in_the_lists_length_pauses_the_ticked_tenants(ada):
    run_in("queued")

    act_on_tenants(ada, "", "acme", index=0, pause_for="2h")

    assert hours_left() == 2


@pytest.mark.parametrize("is_fresh", [False, True])
@pytest.mark.parametrize(
    "url", [f"/admin/tenantfair/{page}/" for page in ("partition/acme/change", "partition", "queue")]
)
def test_a_pause_without_an_end_outlasts_a_timed_one_and_each_reason_has_its_author(
    ada, admin_client, url, is_fresh
):
    run_in("queued")
    action = (
        {"action": "pause_scopes", "_selected_action": "acme"} if url == partitions_url() else {"_pause": ""}
    )
    old = page_of(ada.get(url)).fields
    admin_client.post(url, old | action | {"pause_for": "1h", "reason": "import"})
    timed = page_of(ada.get(url))
    assert "The pause ends at" in timed.text or "paused until" in timed.text

    ada.post(url, (timed.fields if is_fresh else old) | action | {"reason": "legal hold"})

    assert (policy.inspect("acme").paused_until, policy.get_default().queue_pause_ends) == (None, {})
    text = page_of(admin_client.get(partition_url("acme") if "action" in action else url)).text
    assert "by admin. Reason: import; Reason from ada: legal hold" in text
