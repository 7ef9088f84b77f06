"""A move that is killed at any commit loses no run, doubles none, keeps their order and keeps the cap."""

from itertools import count

import pytest

from tenantfair import policy, runs
from tenantfair.models import AuditEntry, PeriodicTask
from tenantfair.moving import transfer
from tests.moving.support import (
    BOTH,
    Killed,
    claim,
    complete,
    enqueue,
    findings,
    killed_at,
    move,
    partition,
    periodic,
)
from tests.support.db.many_databases import PLACED
from tests.support.tasks import echo

pytestmark = pytest.mark.slow

CAP = 2


class Workers:
    """Claims on both databases, and checks the cap across them at each claim."""

    def __init__(self):
        self.started = []
        self.running = {alias: [] for alias in BOTH}

    def start(self):
        for alias in BOTH:
            leases = claim(alias)
            self.running[alias] += leases
            self.started += [lease.run_id for lease in leases]
            assert sum(map(len, self.running.values())) <= CAP
        return any(self.running.values())

    def finish(self):
        for alias, leases in self.running.items():
            complete(leases, alias)
            leases.clear()


@pytest.mark.parametrize("is_running", [True, False])
def test_a_move_resumes_after_a_kill_at_each_commit(east, monkeypatch, is_running):
    monkeypatch.setattr(transfer, "SHIPMENT_SIZE", 2)
    for point in count():
        tenant, workers = f"t{point}", Workers()
        policy.put_override(tenant, CAP)
        # One due time for all, so only their ids order them.
        ids = runs.enqueue_many([runs.NewRun(task=echo, tenant_id=tenant) for _ in range(4)])
        periodic(tenant, enabled=False)
        if is_running:
            workers.start()
        try:
            with killed_at(point):
                move(tenant)
        except Killed:
            is_killed = True
        else:
            is_killed = False

        assert {runs.get(run_id).state for run_id in ids} <= {"queued", "claimed"}
        ids.append(enqueue(tenant))
        workers.start()
        move(tenant)
        workers.start()
        workers.finish()
        assert move(tenant).moved
        PLACED[tenant] = east
        while workers.start():
            workers.finish()

        assert workers.started == ids
        assert [PeriodicTask.objects.using(alias).filter(tenant=tenant).count() for alias in BOTH] == [0, 1]
        assert partition(east, tenant).max_active == CAP
        for alias in BOTH:
            history = AuditEntry.objects.using(alias).filter(scope_key=tenant, action__startswith="move")
            assert [entry.action for entry in history.order_by("at")] == ["move_started", "move_finished"]
        if not is_killed:
            break
    assert point > 15
    assert not findings("default") | findings(east)
