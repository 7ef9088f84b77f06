"""A run's and a tenant's page say why it waits, and tell limited staff nothing about other tenants."""

import pytest
from django.db import connection, transaction
from django.db.models.functions import Now

from tenantfair import policy
from tests.support.admin_pages import EVERYTHING, page_of, partition_url, person, run_url
from tests.support.factories import policy_in_force, run_in
from tests.support.monitoring.worker_rows import report_worker

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def run(unshared_threads):
    """A queued run of acme, whose group has 7 running."""
    policy_in_force()
    report_worker(threads=13, busy=13)
    for name in ("acme", "globex"):
        policy.configure(name, parent="<b>holding")
    for _ in range(7):
        run_in("claimed", tenant_id="globex", claimed_at=Now())
    run_in("queued", tenant_id="initech")
    return run_in("queued", tenant_id="acme")


def texts(client, run):
    return [page_of(client.get(url)).text for url in (run_url(run.pk), partition_url("acme"))]


@pytest.mark.slow
def test_both_pages_give_the_reason_and_what_would_help(run):
    client = person(*EVERYTHING)
    for text in texts(client, run):
        assert "are busy. They have 13 threads. The queue's workers start at most 8 runs" in text
    policy.put_override("<b>holding", 7)
    for text in texts(client, run):
        assert """7 of 7 running. The group's parent is "<b>holding". Raise the cap""" in text


def test_limited_staff_get_the_reason_without_names_and_counts_of_others(run, settings):
    settings.ROOT_URLCONF = "tests.admin.limited_urls"
    client = person(*EVERYTHING)
    for text in texts(client, run):
        assert 'All workers of the queue "default" are busy. Add workers' in text
    policy.put_override("<b>holding", 7)
    for text in texts(client, run):
        assert "The tenant's group is at its cap. This limit is set for a parent that you cannot see" in text
        assert "holding" not in text


def test_a_page_opens_for_a_database_role_that_may_not_read_the_workers(run):
    client = person(*EVERYTHING)
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("CREATE ROLE explain_reader")
        cursor.execute("GRANT SELECT ON ALL TABLES IN SCHEMA public TO explain_reader")
        cursor.execute("REVOKE SELECT ON tenantfair_workerstatus FROM explain_reader")
        cursor.execute("SET LOCAL ROLE explain_reader")
        assert "are busy" not in page_of(client.get(run_url(run.pk))).text
        transaction.set_rollback(True)
