"""The admin tells of a move, and changes no limit where it would have no effect."""

import pytest

from tenantfair import policy
from tenantfair.models import Partition
from tests.moving.support import claim, enqueue, everything, ids_on, move, partition
from tests.support.admin_pages import (
    EVERYTHING,
    act_on_tenants,
    messages_of,
    page_of,
    partition_url,
    partitions_url,
    person,
)
from tests.support.db.many_databases import PLACED


def act(client, action, **fields):
    return messages_of(act_on_tenants(client, action, "acme", **fields))


def test_a_tenant_that_has_left_is_not_changed(east):
    client = person(*EVERYTHING)
    policy.put_override("acme", 2)
    move()
    before = everything()
    form = {"max_active": 5, "weight": 1, "expected_version": partition("default").partition_version}

    page = page_of(client.post(partition_url("acme") + "?database=default", form))

    assert "Change its limits there" in page.text
    assert "none of its runs starts on this database" in page.text
    assert "was left alone" in act(client, "pause_scopes")[0]
    assert everything() == before


def test_a_pause_during_a_hold_outlasts_the_move(east):
    move(source=east, target="default", hold_only=True)

    assert act(person(*EVERYTHING), "pause_scopes") == ["1 tenant was paused."]

    assert move(source=east, target="default").moved
    assert partition("default").paused


def test_a_pause_on_the_held_target_stops_the_source(east):
    enqueue(using=east)
    move(source=east, target="default", hold_only=True)
    client = person(*EVERYTHING)

    act(client, "pause_scopes")
    assert claim(east) == []
    policy.resume("acme")
    policy.pause("acme")
    assert act(client, "resume_scopes") == ["1 tenant was resumed."]

    assert len(claim(east)) == 1


def test_an_override_is_added_where_the_tenant_is(east):
    enqueue()
    PLACED["acme"] = east

    person(*EVERYTHING).post(f"{partitions_url()}add/", {"tenant": "acme", "max_active": 1})

    assert (partition("default").max_active, Partition.objects.using(east).count()) == (1, 0)


@pytest.mark.parametrize("hold_only", [False, True])
def test_a_removal_says_when_the_tenant_stays_on_another_database(east, hold_only):
    move(hold_only=hold_only)
    enqueue(using=east)
    client, url = person(*EVERYTHING, "remove_tenant"), f"{partitions_url()}acme/remove/?database=default"

    asked = page_of(client.get(url))
    assert f"is on the database {east}, and stays there" in asked.text
    (message,) = messages_of(client.post(url, asked.fields, follow=True))

    assert message == f"The tenant acme is still on {east}. Only its rows here were deleted."
    assert (Partition.objects.count(), len(ids_on(east))) == (0, 1)
