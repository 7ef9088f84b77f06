"""The end of a pause moves with its tenant, and none that is left behind lifts a later pause."""

from datetime import timedelta
from unittest import mock

import pytest
from django.utils import timezone

from tenantfair import policy
from tenantfair.db import Database
from tenantfair.policy import pause_ends
from tests.moving.support import BOTH, Killed, move, partition
from tests.moving.test_roles import acting_as
from tests.support.db.many_databases import EAST

END = timezone.now() + timedelta(days=30)
LATER = END + timedelta(days=1)


@pytest.fixture(autouse=True)
def paused(east):
    for alias in BOTH:
        policy.synchronize(using=alias)
    policy.pause("acme", until=END)


def pause_on(alias):
    return partition(alias).paused, partition(alias).paused_until


def reach_the_end():
    for alias in BOTH:
        list(pause_ends.resume_in_batches(Database(alias), END))


def test_the_pause_ends_on_the_target_with_the_rights_of_a_worker():
    move()
    assert pause_on(EAST) == (True, END)

    with acting_as("shop_worker"):
        reach_the_end()

    assert (pause_on("default"), pause_on(EAST)) == ((True, None), (False, None))


def test_an_end_that_is_reached_during_a_move_waits_for_it():
    move(hold_only=True)
    reach_the_end()
    assert (pause_on("default"), pause_on(EAST)) == ((False, None), (True, END))

    move()

    assert pause_on(EAST) == (False, None)


@pytest.mark.parametrize("end", [None, END, LATER])
@pytest.mark.parametrize("using", BOTH)
def test_a_pause_while_the_tenant_is_held_replaces_the_end(using, end):
    move(hold_only=True)
    policy.pause("acme", until=end, using=using)

    move()

    assert pause_on(EAST) == (True, end)


def test_an_end_that_is_given_again_on_the_source_is_copied_again():
    move(hold_only=True)
    policy.resume("acme", using=EAST)
    policy.pause("acme", until=END, using="default")

    move()

    assert pause_on(EAST) == (True, END)


@pytest.mark.parametrize("end", [None, END, LATER])
def test_a_tenant_returns_with_the_end_that_it_has_now(end):
    move()
    policy.pause("acme", until=end, using=EAST)

    move(source=EAST, target="default")

    assert pause_on("default") == (True, end)


def test_a_hold_that_is_undone_keeps_the_end():
    move(hold_only=True)

    move(source=EAST, target="default")

    assert pause_on("default") == (True, END)


def test_a_move_that_is_reversed_keeps_the_end():
    with mock.patch("tenantfair.moving.holds.release", side_effect=Killed), pytest.raises(Killed):
        move()

    move(source=EAST, target="default")

    assert pause_on("default") == (True, END)


def test_a_move_that_knows_no_end_drops_the_one_on_the_target():
    move(hold_only=True)

    Database(EAST).raw("UPDATE tenantfair_partition SET moving_from = 'default', moved_to = NULL")

    assert pause_on(EAST) == (True, None)
