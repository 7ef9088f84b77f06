"""A worker learns from the others' reports how much it may leave to them."""

import time
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace
from uuid import uuid4

import pytest
from django.db import connection
from django.db.models.functions import Now

from tenantfair import claim, runs
from tenantfair.db import Database
from tenantfair.models import Run
from tenantfair.worker import Worker
from tenantfair.worker.config import Position
from tenantfair.worker.fleet import Fleet, Peers, read_peers
from tenantfair.worker.services import maintenance, reporter
from tenantfair.worker.system.shared_files import open_shared_file
from tests.support.db.many_databases import east  # noqa: F401 - a fixture
from tests.support.factories import policy_in_force, worker_status
from tests.support.tasks import echo
from tests.support.worker_parts import NEVER, DispatcherRig, running, until, worker_context

pytestmark = pytest.mark.django_db(transaction=True)

ONE_MINUTE = timedelta(minutes=1)


@pytest.fixture(autouse=True)
def policy():
    policy_in_force()


def others(number=1, **columns):
    for _ in range(number):
        worker_status(**{"is_listening": True, "seen_at": Now(), "started_at": Now() - ONE_MINUTE} | columns)


def fleet_of(*, started_at=Now(), command_size=1, **options):  # noqa: B008
    """Return what a worker knows at the time 0."""
    own = worker_status(started_at=started_at)
    fleet = Fleet(replace(Worker(**{"listen": True} | options).config, command_size=command_size))
    fleet.peers = read_peers(Database("default"), own.id, 0)
    own.delete()
    return fleet


@pytest.mark.parametrize(
    ("queues", "rivals"), [(None, 1), (["mail"], 6), (["mail", "slow"], 3), (["mail", "new"], 1)]
)
def test_the_least_served_queue_decides(queues, rivals):
    others(1)
    others(2, queues=["mail", "slow"])
    others(3, queues=["mail"])

    assert fleet_of(queues=queues).rivals(0) == rivals


@pytest.mark.parametrize("queues", [None, ["mail", "slow"]])
def test_a_worker_that_is_alone_in_one_of_its_queues_has_no_rival(queues):
    others(5, queues=["mail"])

    assert fleet_of(queues=queues).rivals(0) == 0


def test_draining_and_silent_workers_do_not_count():
    others(2, is_draining=True)
    others(2, seen_at=Now() - timedelta(seconds=11))

    assert (fleet_of().rivals(0), fleet_of().deputies(0)) == (0, 0)


def test_workers_without_a_free_thread_are_no_rivals_but_share_the_upkeep():
    others(3, threads=4, busy=4)
    others(2, threads=4, busy=3)

    assert (fleet_of().rivals(0), fleet_of().deputies(0)) == (2, 5)


def test_a_report_counts_for_ten_seconds_even_if_none_can_be_read_again():
    others(2, seen_at=Now() - timedelta(seconds=2))
    fleet = fleet_of()

    assert [(fleet.rivals(now), fleet.deputies(now)) for now in (0, 8)] == [(2, 2), (0, 0)]


def test_notifications_are_not_left_to_workers_that_only_poll():
    others(2, is_listening=None)
    others(1, is_listening=False)

    assert (fleet_of().rivals(0), fleet_of(listen=False).rivals(0)) == (0, 3)


def test_a_single_command_keeps_its_timing():
    others(4)

    fleets = [fleet_of(command_size=size) for size in (5, 4)]

    assert [(each.rivals(0), each.deputies(0)) for each in fleets] == [(0, 0), (4, 4)]


@pytest.mark.parametrize(
    ("keys", "processes", "size"), [({}, None, 2), ({}, 4, 5), ({"RESERVE_PROCESS": False}, 4, 4)]
)
def test_a_commands_size_includes_its_reserve(settings, keys, processes, size):
    settings.TENANTFAIR = keys
    with open_shared_file() as board:
        assert (
            Worker(position=Position(board.fileno(), processes, is_reserve=False)).config.command_size == size
        )


def test_the_oldest_worker_of_any_queue_does_the_upkeep():
    others(3, queues=["mail"])

    assert [fleet_of(started_at=Now() - age * ONE_MINUTE).deputies(0) for age in (0, 2)] == [3, 0]


@pytest.mark.parametrize(("has_older", "sweeps"), [(False, range(120, 121)), (True, range(3, 6))])
def test_forty_workers_sweep_about_as_often_as_two(monkeypatch, has_older, sweeps):
    clock, swept = SimpleNamespace(now=0, monotonic=lambda: clock.now), []
    monkeypatch.setattr(maintenance, "time", clock)
    monkeypatch.setattr(claim.parking, "sweep_ring", lambda *_, **__: swept.append(clock.now) or (0, 0))
    service = maintenance.Maintenance(worker_context())
    service.context.state.fleet.peers = [Peers(39, until=600, has_older=has_older)]

    for clock.now in range(600):
        service._sweep()
    assert len(swept) in sweeps

    clock.now = 605
    service._sweep()
    assert swept[-1] == 605


@pytest.mark.parametrize(("sharers", "pause"), [(0, 0.25), (1, 0.25), (4, 1), (39, 5)])
def test_the_younger_workers_together_look_for_upkeep_as_often_as_one(monkeypatch, sharers, pause):
    monkeypatch.setattr(maintenance, "jittered", lambda seconds, **_: seconds)
    service = maintenance.Maintenance(worker_context(interval=0.25))
    service.context.state.fleet.peers = [Peers(sharers, time.monotonic() + NEVER, has_older=True)]
    service._jobs = []

    service._step()

    assert service._pause() == pause


def test_a_dispatcher_hesitates_among_rivals_and_not_after_their_reports_have_expired():
    rig = DispatcherRig(threads=1)
    for until_then, rivals in ((time.monotonic() + NEVER, 7), (time.monotonic(), 0)):
        rig.context.state.fleet.peers = [Peers(7, until_then)]
        assert rig.dispatcher._standing().rivals == rivals


def test_the_reporter_reads_the_others():
    others(3)
    service = reporter.Reporter(worker_context(), None)

    service._step()

    assert sum(each.workers for each in service.context.state.fleet.peers) == 3


def test_a_role_that_may_not_read_the_reports_works_as_if_alone(monkeypatch):
    others(100, seen_at=Now() + ONE_MINUTE)
    runs.enqueue(echo, tenant_id="a")
    with connection.cursor() as cursor:
        cursor.execute(
            "CREATE ROLE blind; GRANT ALL ON ALL TABLES IN SCHEMA public TO blind;"
            " REVOKE SELECT ON tenantfair_workerstatus FROM blind"
        )
        try:
            monkeypatch.setitem(connection.settings_dict["OPTIONS"], "assume_role", "blind")
            with running(worker := Worker(listen=True)):
                until(Run.objects.filter(status="completed").exists, "the run has completed")
                (runtime,) = worker._runtimes
                until(lambda: runtime.reporter._prune_at, "the first beat is over")
                assert (runtime.context.state.fleet.peers, worker.is_healthy) == ((), True)
        finally:
            cursor.execute("DROP OWNED BY blind; DROP ROLE blind")


@pytest.mark.parametrize("listen", [True, False])
def test_a_worker_serves_the_runs_that_silent_rivals_leave(listen):
    others(100, seen_at=Now() + ONE_MINUTE)
    with running(worker := Worker(interval=0.1, listen=listen)):
        until(lambda: worker._runtimes and worker._runtimes[0].context.state.fleet.peers, "it has rivals")
        runs.enqueue(echo, tenant_id="a")
        runs.enqueue(echo, tenant_id="a", run_after=timedelta(seconds=0.2))
        until(lambda: Run.objects.filter(status="completed").count() == 2, "both runs have completed")


def test_a_batch_among_rivals_ends_only_when_nothing_is_due():
    others(100, seen_at=Now() + ONE_MINUTE)
    runs.enqueue_many([runs.NewRun(task=echo, tenant_id=str(uuid4())) for _ in range(30)])

    assert Worker(until_idle=True, concurrency=2, listen=True).run() == 0
    assert not Run.objects.filter(finished_at=None).exists()


def test_each_database_has_its_own_fleet(east, django_db_blocker):  # noqa: F811
    others(3, seen_at=Now() + ONE_MINUTE)
    with django_db_blocker.unblock(), running(worker := Worker(listen=True)):
        until(lambda: len(worker._runtimes) == 2, "it serves both")
        fleets = {each.context.config.using: each.context.state.fleet for each in worker._runtimes}
        until(lambda: fleets["default"].peers, "it has read the reports")
        until(lambda: all(each.reporter._written for each in worker._runtimes), "it has reported to both")
        assert {alias: each.rivals(time.monotonic()) for alias, each in fleets.items()} == {
            "default": 3,
            east: 0,
        }
