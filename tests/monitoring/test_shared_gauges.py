"""One reading of the gauges serves the scrapes of many processes."""

import pytest
from django.db import connection, connections

from tenantfair.models import Survey
from tenantfair.monitoring import shared_gauges
from tenantfair.monitoring.prometheus import DomainCollector
from tenantfair.monitoring.shared_gauges import MAX_AGE_SECONDS
from tests.monitoring.test_prometheus import collected, due
from tests.support.claims import connect
from tests.support.factories import policy_in_force

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def _surveyed():
    policy_in_force()
    Survey.objects.create()


def due_after_one_more(**options):
    due("acme", 1)
    return collected(DomainCollector(**options))["tenantfair_runs", "default", "due"]


def stored():
    return Survey.objects.get().gauges


def age(seconds):
    Survey.objects.update(gauges={key: each | {"at": each["at"] - seconds} for key, each in stored().items()})


def connect_with(monkeypatch, **options):
    default = connections.settings["default"]
    monkeypatch.setitem(default, "OPTIONS", default["OPTIONS"] | options)


def test_another_collector_serves_the_same_gauges_without_reading_the_runs():
    due("acme", 1)
    first = collected(DomainCollector())

    with connect() as other, other.transaction():
        other.execute("LOCK tenantfair_run")
        assert collected(DomainCollector()) == first
    assert first["tenantfair_runs", "default", "due"] == 1


@pytest.mark.parametrize("seconds", [MAX_AGE_SECONDS, -3600], ids=["old", "from the future"])
def test_a_reading_that_is_not_recent_is_replaced(seconds):
    due_after_one_more()
    age(seconds)

    assert [due_after_one_more(), due_after_one_more()] == [2, 2]


def test_other_settings_have_their_own_reading_and_old_ones_are_dropped(settings):
    due_after_one_more()
    settings.TENANTFAIR = settings.TENANTFAIR | {"RETENTION": {"failed": "1h"}}
    assert (due_after_one_more(), len(stored())) == (2, 2)

    age(MAX_AGE_SECONDS)

    assert (due_after_one_more(), len(stored())) == (3, 1)


def test_only_collectors_of_the_same_queues_share_a_reading():
    found = [due_after_one_more(queues=queues) for queues in (None, ["mail"], ["mail"], ["default"], None)]

    assert found == [1, 2, 2, 4, 1]


def test_another_version_has_its_own_reading(monkeypatch):
    due_after_one_more()
    monkeypatch.setattr(shared_gauges, "__version__", "0.0.1")

    assert due_after_one_more() == 2


def test_a_collector_that_names_tenants_reads_for_itself():
    assert [due_after_one_more(), due_after_one_more(top_tenants=1)] == [1, 2]
    assert "acme" not in repr(stored())


@pytest.mark.parametrize(
    "options",
    [{"assume_role": "pg_read_all_data"}, {"options": "-c default_transaction_read_only=on"}],
    ids=str,
)
def test_a_collector_that_cannot_write_still_reads(monkeypatch, options):
    connect_with(monkeypatch, **options)

    assert [due_after_one_more(), due_after_one_more(), stored()] == [1, 2, None]


def test_a_scrape_does_not_wait_for_a_step_of_the_survey():
    with connect() as other, other.transaction():
        other.execute("SELECT FROM tenantfair_survey FOR UPDATE")

        assert (due_after_one_more(), stored()) == (1, None)


def test_a_reading_that_cannot_be_stored_is_served():
    with connection.cursor() as cursor:
        cursor.execute("ALTER TABLE tenantfair_survey ADD CONSTRAINT refuses CHECK (gauges IS NULL)")
        try:
            assert due_after_one_more() == 1
        finally:
            cursor.execute("ALTER TABLE tenantfair_survey DROP CONSTRAINT refuses")


def test_collectors_that_bind_parameters_on_the_server_share_too(monkeypatch):
    connect_with(monkeypatch, server_side_binding=True)

    assert [due_after_one_more(), due_after_one_more()] == [1, 1]


def test_wanted_threads_are_read_with_bound_parameters_and_without_writing(monkeypatch):
    connect_with(monkeypatch, server_side_binding=True, options="-c default_transaction_read_only=on")
    monkeypatch.setattr("tenantfair.monitoring.wanted.TENANTS", 3)
    for tenant in "abcd":
        due(tenant, 1)

    assert collected(DomainCollector(queues=["mail"]))["tenantfair_wanted_threads", "default", "(other)"] >= 3
