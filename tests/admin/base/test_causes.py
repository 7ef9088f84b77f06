"""The dashboard, the lists and a tenant's page give a wait the same name, which says whose limit it is."""

import pytest
from django.utils.html import strip_tags

from tenantfair import policy
from tests.support.admin_pages import DASHBOARD_URL, partition_url, partitions_url
from tests.support.factories import claim, policy_in_force, worker_status
from tests.support.monitoring.figures import add_runs, ago

pytestmark = [pytest.mark.slow, pytest.mark.django_db]


@pytest.mark.parametrize(
    ("limit", "label", "is_of_one_tenant"),
    [
        (lambda: policy.put_override("acme", 1), "at its cap", True),
        (lambda: policy.put_override("org", 1), "group at its cap", True),
        (lambda: policy.configure("acme", queue_caps={"default": 1}), "at its cap in a queue", True),
        (lambda: policy.limit_queue("default", cap=1), "queue at its cap", False),
        (lambda: policy.configure("acme", rate="1/h"), "rate limited", True),
        (lambda: policy.limit_queue("default", rate="1/h"), "queue rate limited", False),
        (lambda: policy.pause("acme"), "paused", True),
        (lambda: policy.pause_queue("default"), "queue paused", False),
    ],
)
def test_every_page_names_the_same_limit(admin_client, limit, label, is_of_one_tenant):
    policy_in_force(queue_caps={"default": 5})
    worker_status(threads=20)
    policy.configure("acme", parent="org")
    limit()
    add_runs("acme", 3, wake_at=ago(60))
    claim(3)

    for url in (DASHBOARD_URL, partitions_url(), partition_url("acme")):
        assert f'">{label}</span>' in admin_client.get(url).text, url
    ((_row, cells),) = admin_client.get("/admin/tenantfair/queue/").context["rows"]
    assert strip_tags(dict(cells)["oldest wait"]).startswith("one tenant: " * is_of_one_tenant + label)
