"""With shared slots, one tenant's long runs leave a thread for the others."""

from dataclasses import replace
from datetime import timedelta
from uuid import uuid4

import pytest
from django.core.management import CommandError, call_command
from django.db.models import F

from tenantfair import policy, runs
from tenantfair.claim import claim_due
from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError
from tenantfair.execution.connections import pools
from tenantfair.models import Run
from tenantfair.worker import Worker
from tenantfair.worker.startup import preflight
from tests.support import tasks
from tests.support.worker_parts import GATES, DispatcherRig, run_until_idle, running, until, worker_context
from tests.worker import worker_tasks

pytestmark = pytest.mark.django_db(transaction=True)


def enqueue(tenant, count=1, task=tasks.echo, **options):
    return runs.enqueue_many([runs.NewRun(task=task, tenant_id=tenant, **options) for _ in range(count)])


@pytest.mark.parametrize(
    ("changes", "options", "kept"),
    [
        ({}, {}, 3),
        ({}, {"concurrency": 2}, 1),
        ({}, {"pool": "processes", "concurrency": 3}, 0),
        ({}, {"concurrency": 4}, 1),
        ({}, {"pool": "processes", "concurrency": 29}, 2),
        ({}, {"concurrency": 1000, "event_loop": True}, 10),
        ({}, {"reserve": 0}, 0),
        ({"RESERVE": 0}, {}, 0),
        ({"RESERVE": 3}, {}, 3),
        ({"RESERVE": 3}, {"reserve": 0}, 0),
        ({"SHARE": "starts"}, {}, 0),
        ({"TENANT_MODE": "single"}, {}, 0),
        ({"TENANT_MODE": "single", "RESERVE": 3}, {}, 0),
    ],
)
def test_the_reserve_is_the_option_or_the_setting(settings, changes, options, kept):
    settings.TENANTFAIR = changes

    assert Worker(**options).config.reserve_under(get_settings().share) == kept


@pytest.mark.parametrize("value", [-1, True, "1", 0.1, 1000, "auto", None])
def test_the_setting_is_a_number_of_threads(settings, value):
    settings.TENANTFAIR = {"RESERVE": value}

    with pytest.raises(ConfigurationError, match=r"RESERVE.* must be an integer"):
        get_settings()


@pytest.mark.parametrize(
    ("changes", "remedy"), [({"SHARE": "starts"}, '"slots"'), ({"CONCURRENCY": 2}, "below the concurrency")]
)
def test_a_setting_that_cannot_work_ends_the_start(settings, changes, remedy):
    settings.TENANTFAIR = {"RESERVE": 2} | changes

    with pytest.raises(CommandError, match=f"RESERVE.*{remedy}"):
        call_command("tenantfair_worker", "--batch", verbosity=0)


@pytest.mark.parametrize(
    ("task", "options"),
    [
        (worker_tasks.meet, {}),
        (worker_tasks.meet, {"queues": ["default"]}),
        (worker_tasks.meet_async, {"event_loop": True}),
    ],
    ids=["threads", "one queue", "event loop"],
)
def test_quiet_tenants_complete_beside_endless_runs(task, options):
    gate = str(uuid4())
    enqueue("acme", 22, task, args=[gate])

    with running(Worker(**options)):
        GATES.wait(f"{gate} started")
        for number in range(5):
            enqueue(f"quiet-{number}", 2)
        until(lambda: Run.objects.filter(status="completed").count() == 10, "the quiet runs complete")
        assert Run.objects.filter(tenant_id="acme", started_at__isnull=False).count() == 17
        GATES[gate].set()


@pytest.mark.parametrize("work_class", ["admitted_ready", "expired"])
def test_runs_that_were_given_back_or_are_taken_over_leave_the_reserve_and_all_start(work_class):
    policy.synchronize()
    enqueue("acme", 12)
    leases = claim_due(12).leases
    policy.put_override("acme", 2)
    if work_class == "expired":
        Run.objects.update(claimed_at=F("claimed_at") - timedelta(hours=1))
    else:
        runs.settle([runs.Released(lease, started=True) for lease in leases])

    with DispatcherRig(threads=10) as rig:
        rig.until_polled()
        assert [lease.work_class for lease in rig.launched] == [work_class] * 8
        for count in (9, 10, 11, 12):
            rig.exit_one()
            rig.until_launched(count)

    # One claim for each thread that was freed: the runs that are held back cause none.
    assert (len(rig.live), rig.demands) == (8, [10, 3, 3, 3, 3])


def test_each_worker_keeps_its_reserve_from_a_group_and_from_a_weight():
    policy.synchronize()
    policy.configure("holding", weight=5)
    for member in "abc":
        policy.configure(member, parent="holding")
        enqueue(member, 10)

    for _ in range(2):
        with DispatcherRig(threads=10) as rig:
            rig.until_polled()
        assert len(rig.launched) == 8


def test_a_batch_drains_a_tenant_that_borrows_on_another_worker():
    policy.synchronize()
    enqueue("acme", 21)
    claim_due(1)

    run_until_idle()

    assert Run.objects.filter(status="completed").count() == 20


@pytest.mark.parametrize(("own", "newer", "kept"), [("starts", "slots", [0, 2]), ("slots", "starts", [2, 0])])
def test_the_reserve_follows_the_share_in_force(settings, own, newer, kept):
    settings.TENANTFAIR = {"SHARE": own}
    state = worker_context(threads=10).state
    state.limits.write(may_go_back=True)
    state.watch()
    before = state.threads.kept

    settings.TENANTFAIR = {"SHARE": newer}
    policy.synchronize()
    state.watch()

    assert [before, state.threads.kept] == kept


@pytest.mark.parametrize(
    ("number", "kept"),
    [(3, [0, 1, 3, 3, 3, 3, 3]), (10, [0, 1, 5, 5, 9, 10, 10]), (15, [0, 2, 7, 8, 14, 15, 15])],
)
def test_a_smaller_worker_gives_the_setting_half_its_threads_or_the_same_fraction(settings, number, kept):
    settings.TENANTFAIR = {"CONCURRENCY": 20, "RESERVE": number}

    configs = [Worker(concurrency=threads).config for threads in (1, 3, 10, 11, 19, 20, 40)]

    assert [config.reserve_under("slots") for config in configs] == kept


@pytest.mark.parametrize("pool_size", [8, 1000])
@pytest.mark.parametrize("number", [1, 3, 10, 19])
def test_with_a_number_more_threads_never_give_a_lone_tenant_fewer(settings, monkeypatch, number, pool_size):
    settings.TENANTFAIR = {"CONCURRENCY": 20, "RESERVE": number}
    monkeypatch.setattr(pools, "stated_sizes", lambda: {"default": pool_size})

    configs = [Worker(concurrency=threads).config for threads in range(1, 50)]

    lent = [config.concurrency - config.reserve_under("slots") for config in configs]
    assert (lent[0], lent) == (1, sorted(lent))


@pytest.mark.parametrize(
    ("pool", "kept"), [("threads", [0, 1, 2, 2, 3, 10]), ("processes", [0, 0, 1, 1, 2, 20])]
)
def test_with_an_automatic_reserve_more_threads_never_give_a_lone_tenant_fewer(pool, kept):
    config = Worker(pool=pool).config
    reserves = {
        threads: replace(config, concurrency=threads).reserve_under("slots") for threads in range(1, 1001)
    }

    lent = [threads - reserve for threads, reserve in reserves.items()]
    assert lent == sorted(lent)
    assert [reserves[threads] for threads in (1, 2, 10, 11, 20, 200)] == kept


@pytest.mark.parametrize(("concurrency", "warns"), [(11, True), (20, False)])
def test_a_reserve_of_over_half_the_threads_logs_a_warning(caplog, concurrency, warns):
    preflight.check_reserve(Worker(concurrency=concurrency, reserve=10).config)

    assert ("a lone tenant gets only" in caplog.text) is warns
