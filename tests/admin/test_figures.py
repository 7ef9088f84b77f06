"""A number is exact or marked as a bound, and agrees with the list that it links to."""

import pytest
from django.db.models.functions import Now

from tenantfair import policy, runs
from tenantfair.admin.base import counts
from tenantfair.models import Run
from tests.support.admin_pages import messages_of, page_of, partition_url, partitions_url, runs_url
from tests.support.factories import policy_in_force, run_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def _policy():
    policy_in_force()


def listed(client, query):
    return len(client.get(runs_url(query)).context["cl"].result_list)


def test_due_and_scheduled_count_and_list_no_retrying_run(admin_client):
    for state, failures in [("queued", 0), ("queued", 0), ("queued", 1), ("scheduled", 0), ("scheduled", 1)]:
        run_in(state, failures=failures)

    assert [listed(admin_client, f"?state={word}") for word in ("due", "scheduled", "retrying")] == [2, 1, 2]
    assert "2 1 retrying" in page_of(admin_client.get(partitions_url())).text
    assert runs.cancel_many(tenant_id="acme", state=["due", "scheduled"]).changed == 3
    assert set(Run.objects.exclude(status="cancelled").values_list("failures", flat=True)) == {1}


def test_runs_that_a_paused_task_holds_are_counted_with_that_cause_and_not_made_due(admin_client):
    held = [run_in("queued", task_path="shop.sync") for _ in range(3)]
    policy.pause_task("shop.sync")

    assert "held by a paused task 3" in page_of(admin_client.get(partition_url("acme"))).text.lower()
    assert "is paused" in str(runs.explain_tenant("acme"))
    assert "3 held by a paused task" in page_of(admin_client.get(partitions_url())).text
    fields = {"action": "run_now", "_selected_action": held[0].pk, "post": "yes"}
    assert "1 run is due now." not in messages_of(admin_client.post(runs_url(), fields, follow=True))
    assert not Run.objects.filter(wake_at__lte=Now())


def test_a_list_that_is_cut_short_marks_its_count(admin_client, monkeypatch):
    monkeypatch.setattr(counts, "DEPTH", 3)
    for _ in range(5):
        run_in("queued")

    text = page_of(admin_client.get(runs_url("?state=due&q=acme"))).text

    assert "3+ results" in text
