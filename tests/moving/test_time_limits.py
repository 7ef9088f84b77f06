"""The time limit of a call moves with its run."""

import pytest

from tenantfair import runs
from tests.moving.support import move
from tests.support.db.many_databases import EAST
from tests.support.tasks import add


@pytest.mark.usefixtures("east")
def test_a_move_keeps_it():
    run_id = runs.enqueue(add, args=[1], tenant_id="acme", timeout=0.25, using="default")
    move()
    assert runs.get(run_id, using=EAST).timeout == 0.25
