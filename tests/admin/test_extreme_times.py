"""No time that the API accepts breaks a page, in any time zone."""

from datetime import UTC, datetime

import pytest

from tenantfair import runs
from tenantfair.models import Run
from tests.support import tasks
from tests.support.admin_pages import POLICY_URL, partition_url, run_url, runs_url
from tests.support.factories import claimed_lease, policy_in_force

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

FIRST, LAST = datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)


@pytest.mark.parametrize(("zone", "when"), [("Asia/Tokyo", LAST), ("America/Los_Angeles", FIRST)])
def test_the_ends_of_the_calendar_are_shown(admin_client, settings, zone, when):
    settings.TIME_ZONE = zone
    policy_in_force()
    runs.enqueue(tasks.echo, tenant_id="acme", run_after=when)
    runs.enqueue(tasks.echo, tenant_id="globex", expires=when)
    runs.finish([kind(claimed_lease(), until=when) for kind in (runs.Snoozed, runs.Waiting)])
    lists = ("dashboard", "partition", "queue", "task", "auditentry")
    urls = [POLICY_URL, partition_url("acme"), partition_url("globex"), partition_url("globex", "history")]
    urls += [f"/admin/tenantfair/{name}/" for name in lists]
    urls += [runs_url(query) for query in ("", "?state=due", "?state=scheduled")]
    urls += [run_url(run.pk) for run in Run.objects.all()]

    assert {admin_client.get(url, follow=True).status_code for url in urls} == {200}
