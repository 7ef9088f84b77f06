"""A tenant's page has fields for its rate and burst in each queue that has a rate."""

import pytest

from tenantfair import policy
from tenantfair.models import Partition
from tests.admin.tenants.test_queue_caps import ACME, save
from tests.policy.support import queue, started
from tests.support.admin_pages import page_of, partitions_url
from tests.support.monitoring.worker_rows import report_worker

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def _entries(settings, db):
    settings.TENANTFAIR = {"QUEUE_CAPS": {"sync": 3}, "QUEUE_RATES": {"sync": "1/h", "mail": "5/s"}}
    policy.synchronize()
    policy.configure("acme", queue_rates={"sync": {"rate": "2/h", "burst": 2}})


def test_the_fields_stand_beside_the_queues_cap(admin_client):
    queue("acme", 5, queue_name="sync")
    started()
    report_worker()

    response = admin_client.get(ACME)

    text = page_of(response).text
    places = [text.index(f"{part} in the queue sync") for part in ("Cap", "Rate", "Burst")]
    assert places == sorted(places)
    assert response.context["adminform"].form["queue_rate_sync"].value() == "2/h"
    assert "rate limited in a queue" in text
    assert "sync (rate 2/h, burst 2)" in text
    assert "rate limited in a queue" in page_of(admin_client.get(partitions_url())).text


@pytest.mark.parametrize(
    ("sent", "rates"),
    [
        ({"queue_rate_sync": "9 per minute"}, {"sync": {"rate": "9/m", "burst": 2}}),
        ({"queue_burst_mail": "7"}, {"sync": {"rate": "2/h", "burst": 2}, "mail": {"burst": 7}}),
        ({"queue_rate_sync": "", "queue_burst_sync": ""}, {}),
    ],
)
def test_a_save_changes_only_what_was_sent(admin_client, sent, rates):
    assert save(admin_client, **sent).status_code == 302
    assert policy.configure("acme").queue_rates == rates


@pytest.mark.parametrize(
    "sent", [{"queue_rate_sync": "fast"}, {"queue_burst_sync": "0"}, {"queue_rate_gone": "1/s"}]
)
def test_a_bad_value_is_an_error_of_its_field(admin_client, sent):
    assert save(admin_client, **sent).context["adminform"].form.errors.keys() == sent.keys()
    assert Partition.objects.get(pk="acme").partition_version == 1
