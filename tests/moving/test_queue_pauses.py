"""A tenant's pauses and holds in queues move with it."""

from datetime import timedelta

import pytest
from django.utils import timezone

from tenantfair import policy
from tenantfair.models import Partition
from tests.moving.support import BOTH, move
from tests.support.db.many_databases import EAST

END = timezone.now() + timedelta(days=30)


@pytest.fixture(autouse=True)
def paused(east):
    for alias in BOTH:
        policy.synchronize(using=alias)
    policy.pause("acme", queue="sync")


def test_they_apply_on_the_target():
    stored = Partition.objects.get().queue_pauses
    Partition.objects.update(queue_pauses=stored | {"llm": {"until": END.isoformat(), "held_for": 60}})

    move()

    found = policy.inspect("acme", using=EAST)
    assert (found.queue_pauses, found.held_queues) == ({"sync": None, "llm": END}, ("llm",))


@pytest.mark.parametrize("using", BOTH)
def test_edits_on_either_side_count_while_the_tenant_is_held(using):
    move(hold_only=True)
    policy.resume("acme", queue="sync", using=using)
    policy.pause("acme", queue="mail", until=END, using=using)
    assert policy.inspect("acme", using="default").queue_pauses == {"mail": END}

    move()

    assert policy.inspect("acme", using=EAST).queue_pauses == {"mail": END}


def test_a_pause_on_the_target_neither_ends_nor_shortens_a_later_one_of_the_source():
    move(hold_only=True)
    for queue in ("mail", "llm"):
        policy.pause("acme", queue=queue, using="default")
    policy.pause("acme", queue="mail", until=END, using=EAST)

    move()

    assert policy.inspect("acme", using=EAST).queue_pauses == dict.fromkeys(["sync", "mail", "llm"])
