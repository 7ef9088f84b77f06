"""A coroutine that blocks the shared event loop is named, and the others do not pay for it."""

import itertools
import math
import threading
from types import SimpleNamespace

import pytest

from tenantfair import runs
from tenantfair.execution.connections.turns import Turns
from tenantfair.runs import Completed, Released
from tenantfair.worker import Worker
from tenantfair.worker.loop.host import Host
from tenantfair.worker.loop.spares import Spares
from tenantfair.worker.loop.stalls import Guest
from tenantfair.worker.services.completer import Completer
from tenantfair.worker.services.executor import Executor
from tenantfair.worker.services.timeouts import Timeouts
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import claim, policy_in_force
from tests.support.worker_parts import GATES, hold, running, until, worker_context
from tests.worker.loop import tasks
from tests.worker.loop.support import end_of, enqueue, gate, records


class Rig(Completer):
    """The loop of a worker that owns its process. It notes marks and outcomes by tenant, and stores none."""

    def __init__(self):
        super().__init__(worker_context(threads=4, owns_process=True, event_loop=True))
        self.marks, self.outcomes = [], {}
        self.context.marks.add = self._mark
        self.host = Host(self.config, Spares(Turns(20)))
        self.timeouts = Timeouts(self.context, self)

    def _mark(self, lease, harm):
        assert threading.current_thread().name != "tenantfair-loop", "Django refuses to query there"
        self.marks.append((lease.tenant_id, harm))

    def put(self, held, outcome, seconds):
        self.context.leases.end(held)
        self.outcomes[held.lease.tenant_id] = type(outcome)

    def hold(self, tenant, task, *args):
        enqueue(task, *args, tenant=tenant)
        return hold(self.context, claim().leases[0])

    def launch(self, *run):
        held = self.hold(*run)
        assert self.host.launch(Guest(held, self.context), self.conclude)
        return held

    def release(self, *stranded):
        """Wait until the loop is given up, and return the outcomes after one check of `Timeouts`."""
        until(lambda: all(held.monitor.control.is_asked for held in stranded), "they are stranded")
        self.timeouts._step()
        return self.outcomes


@pytest.fixture(autouse=True)
def only_real_blocks(monkeypatch):
    """Watch a loop only once a task blocks it, so that no slow turn before that is taken for the block."""
    watch = Host._watch

    def watch_when_blocked(host):
        while tasks.KEPT.get("blocked") is not host._loop:
            if host._closed.wait(0.01):
                return
        watch(host)

    monkeypatch.setattr(Host, "_watch", watch_when_blocked)


@pytest.fixture
def rig(configure, monkeypatch):
    configure(FREEZE_TIMEOUT=1)
    policy_in_force()
    monkeypatch.setattr("tenantfair.worker.services.timeouts.in_thread", lambda call, *args: call(*args))
    yield (rig := Rig())
    for name in tasks.GUESTS:
        GATES[name].set()
    rig.host.close()
    assert rig.host.join(LONGEST_WAIT_SECONDS)


@pytest.mark.slow
def test_it_is_named_and_uses_up_only_its_own_time(caplog):
    blocked, first, second = gate(), gate(), gate()
    neighbours = [enqueue(tasks.wait, first), enqueue(tasks.wait_within_own_limit, second)]
    guilty = enqueue(tasks.block, blocked, first, second, tenant="bad")

    with running(Worker()):
        GATES.wait(f"{blocked} reached")
        until(lambda: tasks.GUESTS[blocked].strikes > 2, "it is named")
        tasks.expire(first, after=0.1)
        tasks.expire(blocked, after=0.4)
        until(lambda: records(caplog, "run_timed_out"), "both limits have passed")
        assert not tasks.GUESTS[first].held.monitor.control.is_overdue
        tasks.expire(first, after=math.inf)  # or it would have to hurry after the block
        for each in (first, second, blocked):
            GATES[each].set()
        # Nothing can interrupt it, so it completes late.
        assert list(map(end_of, [guilty, *neighbours])) == [["completed"]] * 3

    assert {record.run_id for record in records(caplog, "run_timed_out")} == {str(guilty)}
    (named,) = [
        each for each in records(caplog, "loop_blocked") if getattr(each, "run_id", "") == str(guilty)
    ]
    assert "tasks.block blocks the event loop, at " in named.getMessage()


@pytest.mark.slow
def test_a_cancelled_neighbour_is_not_taken_for_stuck_and_a_loop_that_stays_blocked_is_replaced(
    configure, caplog
):
    configure(STOP_GRACE=0.5, FREEZE_TIMEOUT=3)
    blocked, first, second = gate(), gate(), gate()
    neighbour, cancelled = enqueue(tasks.wait, first), enqueue(tasks.wait, second)
    guilty = enqueue(tasks.block, blocked, first, second, tenant="bad")

    with running(Worker()):
        GATES.wait(f"{blocked} reached")
        runs.cancel(cancelled)
        GATES[first].set()
        GATES[second].set()
        assert end_of(neighbour) == ["completed"]
        GATES[f"{first} passed"].clear()
        GATES[blocked].set()
        assert end_of(guilty) == ["completed"]
        GATES.wait(f"{first} cancelled")

    assert not GATES[f"{first} passed"].is_set(), "its first attempt has gone on after the second"
    assert (len(records(caplog, "loop_abandoned")), records(caplog, "task_stuck")) == (1, [])


@pytest.mark.slow
@pytest.mark.parametrize("how", ["to_thread", "sync_to_async"])
@pytest.mark.parametrize("is_wrapped", [False, True])
def test_a_stranded_run_is_given_back_only_once_no_thread_works_for_it(rig, settings, how, is_wrapped):
    if is_wrapped:
        settings.TASKS = {"default": {"BACKEND": f"{tasks.__name__}.Wrapping"}}
    busy = rig.launch("busy", tasks.wait_in_thread, job := gate(), how)
    idle = rig.launch("idle", tasks.wait, waiting := gate())
    guilty = rig.launch("bad", tasks.block, gate(), job, waiting)

    assert rig.release(busy, idle) == {"idle": Released}
    assert not rig.timeouts.are_all_stuck
    rig.conclude(guilty, Completed(guilty.lease, None), 0.0)
    assert rig.timeouts.are_all_stuck

    GATES[job].set()
    assert until(lambda: rig.release().get("busy"), "it is given back") is Released


@pytest.mark.slow
def test_a_block_in_a_transport_makes_all_runs_suspects_before_they_are_given_back(rig):
    neighbour = rig.launch("acme", tasks.wait, waiting := gate())
    GATES.wait(f"{waiting} reached")
    guilty = rig.launch("bad", tasks.block_in_transport, gate())

    assert rig.release(neighbour, guilty) == {"acme": Released, "bad": Released}
    assert sorted(rig.marks) == [("acme", "suspected"), ("bad", "suspected")]


@pytest.mark.slow
def test_a_shared_task_does_not_count_against_the_ended_run_that_has_created_it(rig):
    rig.launch("creator", tasks.leave_blocking_client, gate(), waiting := gate())
    until(lambda: rig.outcomes, "the creator ends")
    user = rig.launch("user", tasks.wait, waiting)

    assert rig.release(user) == {"creator": Completed, "user": Released}
    assert rig.marks == [("user", "suspected")]


@pytest.mark.slow
def test_late_checks_blame_nobody_but_still_end_a_lasting_block(rig, monkeypatch, caplog):
    clock = SimpleNamespace(monotonic=itertools.count().__next__)
    monkeypatch.setattr("tenantfair.worker.loop.host.time", clock)
    rig.launch("slow", tasks.block, blocked := gate())

    until(lambda: records(caplog, "loop_abandoned"), "the loop is given up")

    assert tasks.GUESTS[blocked].strikes == 0


def test_a_marked_run_that_ends_normally_writes_its_mark_off_the_loop(rig):
    rig.launch("bad", tasks.wait, waiting := gate()).harm = "blocked"
    GATES[waiting].set()

    until(lambda: rig.outcomes, "it ends")

    assert (rig.marks, rig.outcomes) == ([("bad", "blocked")], {"bad": Completed})


def test_the_loop_closes_although_a_thread_does_not_end(rig):
    executor = Executor(rig.config)
    executor.launch(rig.hold("thread", tasks.in_thread, held := gate()), rig)
    executor.launch(rig.hold("loop", tasks.where), rig)
    until(lambda: rig.outcomes and tasks.SEEN, "one has ended, and the other runs")

    assert not executor.stop(0)

    assert executor._coroutines._hosts[0].join(LONGEST_WAIT_SECONDS)
    GATES[held].set()
    assert executor.stop(LONGEST_WAIT_SECONDS)
    executor.isolator.close()
