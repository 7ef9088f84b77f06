"""The list of tenants sorts by load, and a tenant's page leads to its runs and acts on it."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection
from django.test import Client
from django.utils import timezone

from tenantfair import policy
from tests.support.admin_pages import EVERYTHING, page_of, partition_url, partitions_url, person
from tests.support.factories import policy_in_force, run_in, worker_status

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def tenants() -> None:
    policy_in_force()
    now = timezone.now()
    for tenant, running, waiting, hours in (("busy", 2, 1, 1), ("deep", 1, 3, 2), ("old", 0, 2, 3)):
        for _ in range(running):
            run_in("claimed", tenant_id=tenant, claimed_at=now)
        for _ in range(waiting):
            run_in("queued", tenant_id=tenant, wake_at=now - timedelta(hours=hours))
    run_in("failed", tenant_id="deep")
    with connection.cursor() as cursor:
        cursor.execute("SELECT tenantfair_fold()")
    policy.put_override("asleep", 1)


@pytest.fixture
def staff() -> Client:
    return person(*EVERYTHING)


def listed(client: Client, url: str) -> list[str]:
    return [row.scope_key for row in client.get(url).context["cl"].result_list]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("?o=2", ["busy", "deep", "asleep", "old"]),
        ("?o=3", ["deep", "old", "busy", "asleep"]),
        ("?o=4", ["old", "deep", "busy", "asleep"]),
        ("?o=-4", ["asleep", "busy", "deep", "old"]),
        ("?o=3.4", ["deep", "old", "busy", "asleep"]),
        ("?o=4&load=unfinished", ["old", "deep", "busy"]),
        ("?o=99.x", ["asleep", "busy", "deep", "old"]),
    ],
)
def test_the_list_sorts_by_running_backlog_and_wait(staff: Client, query: str, expected: list[str]) -> None:
    assert listed(staff, partitions_url(query)) == expected


def test_the_list_shows_why_a_tenant_waits(staff: Client) -> None:
    worker_status(busy=4)
    policy.put_override("busy", 2)
    policy.pause("old")

    text = page_of(staff.get(partitions_url())).text

    assert "busy 2 1 1 h at its cap" in text
    assert "deep 1 3 2 h workers full" in text
    assert "0 2 3 h paused" in text


def test_a_tenant_at_its_cap_with_fewer_running_runs_says_why(staff: Client) -> None:
    worker_status(threads=16)
    policy.put_override("busy", 3)
    run_in("completed", tenant_id="busy", finished_at=timezone.now() + timedelta(hours=1))
    policy.configure("deep", parent="group")
    policy.put_override("group", 1)

    assert "at its cap its next run is starting" in page_of(staff.get(partitions_url("?q=busy"))).text
    assert "group at its cap" in page_of(staff.get(partitions_url("?q=deep"))).text


def test_each_tile_of_a_tenant_leads_to_the_runs_it_counts(staff: Client) -> None:
    tiles = staff.get(partition_url("deep")).context["summary"]["tiles"]

    assert [(tile.label, tile.value) for tile in tiles] == [
        ("running", "1"),
        ("due", "3"),
        ("retrying", "0"),
        ("failed", "1"),
    ]
    assert [listed(staff, tile.url) for tile in tiles] == [["deep"], ["deep"] * 3, [], ["deep"]]


def test_the_buttons_lead_to_the_confirmations(staff: Client) -> None:
    summary = staff.get(partition_url("deep")).context["summary"]

    assert "3 runs" in page_of(staff.get(summary["cancel_url"])).text
    assert "1 run" in page_of(staff.get(summary["retry_url"])).text


def test_the_button_pauses_and_resumes_and_returns_to_the_tenant(staff: Client) -> None:
    for paused in (True, False):
        fields = page_of(staff.get(partition_url("deep"))).fields
        sent = {name: fields[name] for name in ("expected_version", "weight")}
        sent["_pause" if paused else "_resume"] = "1"

        assert staff.post(partition_url("deep"), sent).headers["Location"] == partition_url("deep")
        assert policy.inspect("deep").paused is paused


def test_a_reader_gets_no_button() -> None:
    page = person("view_partition", "view_run").get(partition_url("deep"))

    assert "tenantfair-button" not in page.content.decode()
