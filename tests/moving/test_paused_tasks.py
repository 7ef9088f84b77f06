"""The runs of a paused task move with their tenant, and none is left aside by a resume or a downgrade."""

import pytest

from tenantfair import policy
from tenantfair.testing import drain
from tests.moving.support import BOTH, ECHO, enqueue, ids_on, move, move_until
from tests.periodic.support import HERE, REPORT, daily
from tests.support.admin_pages import person, versions_at
from tests.support.db.many_databases import PLACED
from tests.support.factories import LONG_AGO


@pytest.mark.parametrize("resumed", ["before the end of the move", "after it"])
def test_a_resume_around_a_move_loses_no_run(east, resumed):
    for alias in BOTH:
        policy.synchronize(using=alias)
    enqueue(args=[1])
    enqueue(args=[2], run_after=LONG_AGO)
    later, earlier = ids_on("default")
    policy.pause_task(ECHO)

    if resumed == "after it":
        move()
        assert drain() == []
        policy.resume_task(ECHO)
    else:
        move_until("_deliver")
        policy.resume_task(ECHO)
        move()
    PLACED["acme"] = east

    assert [outcome.lease.run_id for outcome in drain()] == [earlier, later]


def test_the_admin_shows_pauses_and_runs_on_the_database_that_its_address_names(east, settings):
    PLACED["globex"] = east
    settings.TENANTFAIR |= {"PERIODIC": {"a": daily(tenants=f"{HERE}.three")}}
    for alias in BOTH:
        policy.synchronize(using=alias)
    client = person("view_task", "change_policy", "change_periodictask")

    client.post("/admin/tenantfair/periodictask/run-entry/?name=a&database=default")
    on_east = f"/admin/tenantfair/task/?database={east}"
    client.post(on_east, {"_pause": "", "name": REPORT} | versions_at(client, on_east))

    for alias, due, held in [("default", 2, 0), (east, 0, 1)]:
        ((row, cells),) = client.get(f"/admin/tenantfair/task/?database={alias}").context["rows"]
        counts = {str(label): str(cell) for label, cell in cells}
        assert (row.pause.is_paused, counts["due"], counts["scheduled"]) == (bool(held), str(due), str(held))
