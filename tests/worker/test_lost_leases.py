"""A cancelled task gets CANCEL_GRACE, and its tenant cannot fill the reserve meanwhile."""

from concurrent.futures import Future

import pytest

from tenantfair import claim, policy, runs
from tenantfair.execution.leftovers.attempts import _cancel_blocked_jobs
from tenantfair.execution.leftovers.owners import Owner
from tenantfair.worker import lost_leases
from tenantfair.worker.services.completer import Completer
from tenantfair.worker.services.heartbeat import Heartbeat
from tenantfair.worker.services.timeouts import Timeouts
from tests.runs.successors.test_places import place_ends
from tests.support.tasks import echo
from tests.support.worker_parts import hold, worker_context

pytestmark = pytest.mark.django_db


class Rig:
    """A worker's leases, whose clocks the test sets."""

    def __init__(self):
        self.context = worker_context(threads=3, owns_process=True)
        self.timeouts = Timeouts(self.context, Completer(self.context))
        self.stuck, self.seconds = [], 0
        self.timeouts._on_stuck = self.stuck.append

    def start(self, tenant="acme", **options):
        runs.enqueue(echo, tenant_id=tenant, **options)
        held = hold(self.context, *claim.claim_due(1, allow_in_transaction=True).leases)
        held.monitor.control.delay = lambda: -self.seconds
        return held

    def lose(self, held, how=runs.cancel):
        how(held.lease.run_id)
        lost_leases.check(self.context, [held])
        self.timeouts._step()

    def stuck_after(self, seconds):
        self.timeouts._step()
        self.seconds += seconds
        for _ in ("interrupt", "give up"):
            self.timeouts._step()
        return self.stuck


@pytest.fixture
def rig(settings):
    settings.TENANTFAIR = {"CANCEL_GRACE": "1h"}
    policy.synchronize()
    return Rig()


def test_a_cancelled_task_is_asked_at_once_and_forced_after_its_grace(rig):
    rig.lose(held := rig.start())

    assert held.monitor.control.is_asked
    assert rig.stuck_after(3000) == []
    assert rig.stuck_after(700) == [held]


def test_there_is_no_grace_for_a_run_that_starts_again(rig):
    rig.lose(held := rig.start(), runs.interrupt)

    assert rig.stuck_after(4) == [held]


@pytest.mark.parametrize("end", ["drain", "time limit"])
def test_a_drain_or_the_time_limit_ends_the_grace(rig, end):
    rig.lose(held := rig.start())

    if end == "drain":
        rig.context.leases.draining.set()
    else:
        held.monitor.control.begin_awaiting(timeout=0)

    assert rig.stuck_after(4) == [held]


@pytest.mark.parametrize("key", ["endpoint", None])
def test_a_cancelled_task_that_is_stuck_keeps_its_place_only_with_a_serial_key(rig, key):
    def is_renewed():
        before = place_ends()
        Heartbeat(rig.context).renew()
        return place_ends() > before

    rig.lose(rig.start(serial_key=key))

    rig.stuck_after(3610)
    assert is_renewed()
    rig.stuck_after(60)
    assert is_renewed() is bool(key)


@pytest.mark.parametrize("key", ["endpoint", None])
def test_a_cancelled_task_that_is_stuck_keeps_a_serial_key_only_for_the_freeze_timeout(rig, key):
    rig.lose(rig.start(serial_key=key))

    rig.stuck_after(3610)
    assert not rig.timeouts.has_waited_too_long
    rig.stuck_after(60)
    assert rig.timeouts.has_waited_too_long is bool(key)


@pytest.mark.parametrize("end", ["grace", "drain"])
def test_a_cancelled_tasks_job_may_wait_for_its_pool_until_the_grace_ends(rig, end):
    rig.lose(held := rig.start())
    owner = Owner(held.monitor.control, "key", jobs={job := Future()})

    def is_cancelled_after(seconds):
        rig.stuck_after(seconds)
        _cancel_blocked_jobs(owner)
        return job.cancelled()

    assert not is_cancelled_after(3000)
    if end == "drain":
        rig.context.leases.draining.set()
    assert is_cancelled_after(2.5 if end == "drain" else 601.5)
