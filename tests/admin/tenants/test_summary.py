"""The top of a tenant's page shows what goes wrong before any run has failed for good."""

import pytest

from tenantfair import policy, runs
from tests.support.admin_pages import page_of, partition_url, person
from tests.support.factories import claimed_lease, policy_in_force, run_in
from tests.support.monitoring.figures import ago
from tests.support.monitoring.worker_rows import report_worker

pytestmark = pytest.mark.django_db(transaction=True)

ACME = partition_url("acme")


@pytest.fixture(autouse=True)
def in_force():
    policy_in_force()


def test_it_counts_retrying_runs_and_names_tasks_that_cannot_be_imported():
    run_in("scheduled", failures=700)
    run_in("scheduled", failures=1, tenant_id="globex")
    gone = claimed_lease(task_path="shop.<b>gone")
    runs.finish([runs.Abandoned(gone, "no such module")])
    staff = person("view_partition", "view_run")

    page = page_of(staff.get(ACME))

    assert "Retrying 2 Failed 0" in page.text
    assert "1 run cannot start, because a worker could not import its task: shop.<b>gone" in page.text
    listed = staff.get(next(link for link in page.links if "task=" in link)).context["cl"].result_list
    assert [run.run_id for run in listed] == [gone.run_id]
    without_runs = page_of(person("view_partition", name="other").get(ACME)).text
    assert "Retrying" not in without_runs
    assert "gone" not in without_runs


def test_its_history_button_leads_to_the_history_that_has_every_action():
    run_in("queued")

    page = page_of(person("override_cap", "view_auditentry").get(ACME))

    assert "/admin/tenantfair/auditentry/?scope_key=acme" in page.links
    assert not [link for link in page.links if link.endswith("/history/")]
    assert "_addanother" not in page.fields


def test_a_missing_worker_is_named_before_the_cap():
    policy.put_override("acme", 1)
    run_in("claimed", claimed_at=ago(-3600))
    run_in("queued")

    text = page_of(person("view_partition").get(partition_url("acme"))).text

    assert text.index('No worker serves the queue "default". Start a worker') < text.index("is at its cap")
    assert "Also start" not in text


def test_between_two_runs_a_capped_tenant_is_still_at_its_cap():
    policy.put_override("acme", 1)
    report_worker(seen_at=ago(-3600))
    run_in("queued")
    staff = person("view_partition")
    assert "waits for its turn" in page_of(staff.get(ACME)).text

    # In the future, so that it has only just ended however long the test takes.
    run_in("completed", finished_at=ago(-3600))

    assert "is at its cap of 1, and its next run is starting. Raise" in page_of(staff.get(ACME)).text
