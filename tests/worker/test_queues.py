"""A worker serves the queues that it is given, and lends no thread of its reserve."""

from enum import Enum
from uuid import uuid4

import pytest
from django.core.management import CommandError, call_command

from tenantfair import policy, runs
from tenantfair.models import Run
from tenantfair.worker import Worker
from tenantfair.worker.startup import preflight
from tests.support import tasks
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import GATES, DispatcherRig, running, until
from tests.worker import worker_tasks

pytestmark = pytest.mark.django_db(transaction=True)

SLOTS = {"DEFAULT_MAX_ACTIVE_RUNS": 10, "SHARE": "slots"}
LEGACY = {"TENANT_MODE": "none"}


@pytest.fixture(autouse=True)
def queues(settings):
    backend = {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": ["default", "mail", "imports"]}
    settings.TASKS = {"default": backend}


def enqueue(tenant="a", **options):
    return runs.enqueue(tasks.echo, tenant_id=tenant, **options)


def completed():
    return sorted(Run.objects.filter(status="completed").values_list("queue_name", flat=True))


@pytest.mark.slow
def test_a_batch_ends_when_its_own_queues_are_drained():
    for name in ("default", "mail", "imports") * 2:
        enqueue(queue_name=name)

    call_command(
        "tenantfair_worker", "--batch", "--no-listen", "--queue=mail", "--queue=imports", verbosity=0
    )
    assert completed() == ["imports", "imports", "mail", "mail"]

    call_command("tenantfair_worker", batch=True, no_listen=True, queue="default", verbosity=0)
    assert len(completed()) == 6


def test_a_lone_tenant_borrows_all_threads_but_the_reserve(settings):
    settings.TENANTFAIR = SLOTS
    policy.synchronize()
    for _ in range(6):
        enqueue()

    with DispatcherRig(threads=5, reserve=2) as rig:
        rig.until_polled()
        assert len(rig.launched) == 3
        enqueue("b")
        rig.dispatcher.wake()
        rig.until_launched(4)

    assert [lease.tenant_id for lease in rig.launched] == ["a", "a", "a", "b"]


def test_threads_beyond_max_tasks_count_towards_the_reserve(settings):
    settings.TENANTFAIR = SLOTS
    policy.synchronize()
    for _ in range(4):
        enqueue()

    with DispatcherRig(threads=5, reserve=2, max_tasks=3) as rig:
        rig.until_polled()

    assert len(rig.launched) == 3


def test_a_worker_with_a_reserve_runs_a_lone_tenant_on_the_other_threads(settings):
    settings.TENANTFAIR = SLOTS
    gates = [str(uuid4()) for _ in range(4)]
    run_ids = [runs.enqueue(worker_tasks.meet, args=[gate], tenant_id="a") for gate in gates]
    claimed = []

    with running(Worker(concurrency=4, reserve=3, until_idle=True)) as code:
        for gate in gates:
            GATES.wait(f"{gate} started")
            # Another tenant's run shows that the worker has claimed for its reserve since.
            enqueue("b")
            until(lambda: not Run.objects.filter(tenant_id="b", finished_at=None), "the other run ends")
            claimed.append([run.run_id for run in Run.objects.filter(claim_token__isnull=False)])
            GATES[gate].set()
        code.result(LONGEST_WAIT_SECONDS)

    assert claimed == [[run_id] for run_id in run_ids]
    assert len(completed()) == 8


@pytest.mark.parametrize(
    ("chosen", "flags", "remedy"),
    [
        (LEGACY, ["--queue=mail"], "FIFO engine serves all queues"),
        (LEGACY, ["--reserve=1"], "tenant_fair"),
        ({"SHARE": "starts"}, ["--reserve=1"], 'SHARE"] = "slots"'),
        (SLOTS, ["--reserve=4", "--concurrency=4"], "below the concurrency, which is 4"),
    ],
)
def test_options_that_the_settings_do_not_support_end_the_start(settings, chosen, flags, remedy):
    settings.TENANTFAIR = chosen

    with pytest.raises(CommandError, match=remedy) as refusal:
        call_command("tenantfair_worker", "--batch", *flags, verbosity=0)

    assert refusal.value.returncode == 78


@pytest.mark.parametrize("flag", ["--queue=", "--queue=a\tb", "--reserve=-1", "--reserve=few"])
def test_a_bad_flag_is_wrong_usage(flag):
    with pytest.raises(CommandError, match=flag.partition("=")[0]):
        call_command("tenantfair_worker", "--batch", flag)


@pytest.mark.parametrize(
    "options",
    [
        {"queues": "mail"},
        {"queues": []},
        {"reserve": -1},
        {"reserve": True},
    ],
)
def test_a_bad_argument_is_a_value_error(options):
    with pytest.raises(ValueError, match=next(iter(options))):
        Worker(**options)


def served(*flags, names=("default", "mail", "imports")):
    """Return the queues whose runs the command has completed."""
    for name in names:
        runs.enqueue(tasks.echo, tenant_id="acme", queue_name=name)
    call_command("tenantfair_worker", "--batch", "--no-listen", *flags)
    return set(Run.objects.filter(status="completed").values_list("queue_name", flat=True))


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        (["--queue=mail,imports"], {"mail", "imports"}),
        (["--queue=mail, imports"], {"mail", "imports"}),
        (["--queue=*"], {"default", "mail", "imports"}),
        (["--queue=mail", "--queue=*"], {"default", "mail", "imports"}),
        (["--exclude-queue=mail,imports"], {"default"}),
    ],
)
def test_commas_separate_queues_and_a_star_means_all(flags, expected):
    assert served(*flags) == expected


@pytest.mark.parametrize("name", ["mail.*", "mail,", ","])
def test_a_pattern_or_an_empty_name_is_refused(name):
    with pytest.raises(CommandError, match="is not a queue's name") as refused:
        served(f"--queue={name}")

    assert refused.value.returncode == 78


@pytest.mark.parametrize("name", ["a,b", "*"])
def test_a_declared_queue_with_such_a_name_is_one_queue(settings, name):
    settings.TASKS = {"default": {**settings.TASKS["default"], "QUEUES": ["default", name]}}

    assert served(f"--queue={name}", names=["default", name]) == {name}


def test_a_queue_that_no_backend_has_is_a_warning(settings, caplog):
    config = Worker(queues=["mail", "mial"]).config

    preflight.check_queues(config)
    settings.TASKS = {"default": {**settings.TASKS["default"], "QUEUES": []}}
    preflight.check_queues(config)

    (record,) = caplog.records
    assert (
        "'mial' is not in the QUEUES of any backend in TASKS, which have: default, imports, mail"
        in record.message
    )


def test_an_enum_member_as_the_reserve_counts_as_its_number():
    reserve = Worker(reserve=Enum("Reserve", {"ONE": 1}, type=int).ONE).config.reserve

    assert (type(reserve), reserve) == (int, 1)
