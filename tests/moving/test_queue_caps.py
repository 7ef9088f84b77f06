"""A tenant's own caps in queues move with it."""

import pytest

from tenantfair import policy
from tests.moving.support import enqueue, move, partition
from tests.support.db.many_databases import EAST

pytestmark = pytest.mark.usefixtures("east")


@pytest.fixture(autouse=True)
def pro(settings, east):
    settings.TENANTFAIR |= {"QUEUE_CAPS": {"exports": 1}}
    enqueue()
    policy.configure("acme", queue_caps={"exports": 3})


def test_a_move_brings_them():
    move()
    assert partition(EAST).queue_caps == {"exports": 3}


@pytest.mark.parametrize("caps", [{"exports": 2}, None], ids=str)
@pytest.mark.parametrize("using", ["default", EAST])
def test_an_edit_on_either_side_during_the_move_is_kept(using, caps):
    move(hold_only=True)
    policy.configure("acme", queue_caps=caps, using=using)
    move()
    assert partition(EAST).queue_caps == caps
    assert policy.list_scopes(9, using=EAST) == ["acme"]
