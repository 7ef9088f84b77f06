"""A page names a pause once, with its age, and for readers of the history with its author and reason."""

import pytest

from tenantfair import policy
from tenantfair.models import AuditEntry
from tests.support.admin_pages import POLICY_URL, page_of, partition_url, partitions_url, person, run_url
from tests.support.db.many_databases import EAST
from tests.support.factories import policy_in_force, run_in

pytestmark = pytest.mark.django_db(transaction=True)

PAUSE = {"action": "pause_scopes", "_selected_action": "acme", "_continue": "1"}


@pytest.fixture
def ada():
    policy_in_force()
    return person("override_cap", "change_policy", "view_run", "view_auditentry", name="ada")


def test_a_paused_tenant_says_so_once_with_author_and_reason(ada):
    run = run_in("queued")
    assert "reason" in page_of(ada.get(partition_url("acme"))).fields

    ada.post(partitions_url(), {**PAUSE, "reason": "<b>unpaid\0"})

    for address in (partition_url("acme"), run_url(run.pk)):
        text = page_of(ada.get(address)).text
        assert text.count("tenant is paused") == 1
        assert "s ago by ada. Reason: <b>unpaid\\x00 Resume the tenant." in text
    text = page_of(person("view_partition").get(partition_url("acme"))).text
    assert "s ago. Resume the tenant." in text
    assert "unpaid" not in text


def test_the_reason_of_an_earlier_pause_is_not_shown(ada):
    run = run_in("queued")
    ada.post(partitions_url(), {**PAUSE, "reason": "unpaid"})
    policy.resume("acme")
    ada.post(partitions_url(), PAUSE)

    assert "ago by ada. Resume the tenant." in page_of(ada.get(run_url(run.pk))).text


def test_a_pause_of_all_tenants_has_its_reason_too(ada):
    fields = {"max_active": 10, "scan_budget": 32, "expected_version": 1, "paused_queues": ""}

    answered = ada.post(POLICY_URL, {**fields, "paused": "on", "reason": "migration"}, follow=True)

    assert "ago by ada. Reason: migration" in page_of(answered).text


def test_the_reason_stays_on_the_tenants_database(east, admin_client):
    policy.put_override("emca", 2, using=EAST)
    fields = {**PAUSE, "_selected_action": "emca", "reason": "unpaid"}

    answered = admin_client.post(partitions_url(f"?database={EAST}"), fields, follow=True)

    assert "by admin. Reason: unpaid" in page_of(answered).text
    assert not AuditEntry.objects.filter(action="pause_reason")
