"""The admin tells of a move, and changes no limit where it would have no effect."""

from tenantfair import policy
from tests.moving.support import everything, move, partition
from tests.support.admin_pages import EVERYTHING, messages_of, page_of, partition_url, partitions_url, person


def act(client, action, **fields):
    values = {"action": action, "_selected_action": ["acme"], **fields}
    return messages_of(client.post(partitions_url(), values, follow=True))


def test_a_tenant_that_has_left_is_not_changed(east):
    client = person(*EVERYTHING)
    policy.put_override("acme", 2)
    move()
    before = everything()
    form = {"max_active": 5, "weight": 1, "expected_version": partition("default").partition_version}

    page = page_of(client.post(partition_url("acme"), form))

    assert "Change its limits there" in page.text
    assert "none of its runs starts on this database" in page.text
    assert "were left alone" in act(client, "pause_scopes")[0]
    assert everything() == before


def test_a_pause_during_a_hold_outlasts_the_move(east):
    move(source=east, target="default", hold_only=True)

    assert act(person(*EVERYTHING), "pause_scopes") == ["1 tenant was paused."]

    assert move(source=east, target="default").moved
    assert partition("default").paused
