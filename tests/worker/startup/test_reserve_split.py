"""How RESERVE_PROCESS divides a command's threads, and what a lender learns from the reserve."""

import pytest

from tenantfair import policy, runs
from tenantfair.execution.connections import pools
from tenantfair.worker import Worker
from tenantfair.worker.config import Position
from tenantfair.worker.system.shared_files import open_shared_file
from tests.support import tasks
from tests.support.worker_parts import DispatcherRig, worker_context

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def positions():
    """Those of a lender and of its reserve."""
    with open_shared_file() as file:
        yield [Position(file.fileno(), None, is_reserve) for is_reserve in (False, True)]


def sizes(positions, processes=None, **options):
    configs = (Worker(position=each._replace(processes=processes), **options).config for each in positions)
    return [(each.concurrency, each.reserve_under("slots")) for each in configs]


@pytest.mark.parametrize(
    ("options", "lent", "kept"),
    [
        ({}, 17, 3),
        ({"reserve": 2}, 18, 2),
        ({"concurrency": 3}, 2, 1),
        ({"processes": 3, "max_tasks": 5}, 17, 9),
        ({"concurrency": 1000, "event_loop": True}, 990, 10),
    ],
)
def test_the_total_stays_the_same(positions, options, lent, kept):
    assert sizes(positions, **options) == [(lent, 0), (kept, kept)]


@pytest.mark.parametrize(("processes", "kept"), [(None, 2), (3, 6), (5, 8)])
def test_no_process_has_more_threads_than_djangos_pool_serves(positions, monkeypatch, processes, kept):
    monkeypatch.setattr(pools, "stated_sizes", lambda: {"default": 8})

    assert sizes(positions, processes) == [(6, 0), (kept, kept)]


@pytest.mark.parametrize(
    ("changes", "options"),
    [
        ({"RESERVE_PROCESS": False}, {}),
        ({"SHARE": "starts"}, {}),
        ({"TENANT_MODE": "single"}, {}),
        ({}, {"reserve": 0}),
        ({}, {"concurrency": 2}),
        ({}, {"pool": "processes"}),
        ({}, {"max_tasks": 5}),
    ],
)
def test_some_workers_stay_whole(positions, settings, changes, options):
    settings.TENANTFAIR = changes

    assert (
        Worker(worker_id="w", position=positions[0], **options).config
        == Worker(worker_id="w", **options).config
    )


def test_both_lend_everything_while_starts_are_shared(positions, settings):
    states = [worker_context(threads=20, position=position).state for position in positions]
    states[0].limits.write(may_go_back=True)
    assert [state.threads.kept for state in states] == [1, 3]

    settings.TENANTFAIR = {"SHARE": "starts"}
    policy.synchronize()
    for state in states:
        state.watch()

    assert [state.threads.kept for state in states] == [0, 0]


@pytest.mark.parametrize(("cap", "before"), [(100, 16), (4, 3)], ids=["its last thread", "a free slot"])
def test_a_lender_claims_when_the_reserves_run_has_ended(positions, cap, before):
    policy.synchronize()
    policy.put_override("acme", cap)
    runs.enqueue_many([runs.NewRun(task=tasks.echo, tenant_id="acme")] * 20)

    with DispatcherRig(threads=20, position=positions[1]) as reserve:
        reserve.until_polled()
        with DispatcherRig(threads=20, position=positions[0]) as lender:
            lender.until_polled()
            assert (len(reserve.launched), len(lender.launched)) == (1, before)

            runs.finish([runs.Completed(reserve.launched[0], None)])
            reserve.exit_one()
            lender.until_launched(before + 1)
