"""A worker's size follows the tasks that run at the same time, in real workers."""

import platform

import psutil
import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_celery import APP, send

NEED = 60 << 20
SLOTS = 5
# The task, whether it fails, and the worker's flags.
WAYS = {
    "threads": ("rows", False, []),
    "chunks": ("chunks", False, []),
    "failures": ("rows", True, []),
    "coroutines": ("coroutine", False, []),
    "failing-coroutines": ("coroutine", True, []),
    "loop": ("coroutine", False, ["--event-loop"]),
    "failures-on-the-loop": ("coroutine", True, ["--event-loop"]),
    "threads-of-the-loop": ("to_thread", False, ["--event-loop"]),
    "threads-of-a-task": ("own_thread", False, []),
    "left-threads": ("left_thread", False, []),
    "celery": ("celery_rows", False, []),
    "celery-failures": ("celery_rows", True, []),
    "processes": ("rows", False, ["--pool=processes"]),
    "failures-in-processes": ("rows", True, ["--pool=processes"]),
}

pytestmark = pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")


@pytest.fixture
def stage(make_stage):
    slots = {"CONCURRENCY": SLOTS, "DEFAULT_MAX_ACTIVE_RUNS": SLOTS, "RESERVE": 0}
    return make_stage(POOL="threads", CELERY={"APP": APP}, LEASE_SECONDS=60, **slots)


def size_of(worker):
    command = psutil.Process(worker.pid)
    return sum(process.memory_info().rss for process in (command, *command.children(recursive=True)))


def start_warm(stage, *flags):
    """Start a worker, and return it with its size once each slot has run a task."""
    worker, gate = stage.start_worker(*flags), stage.gate()
    runs = stage.enqueue("hold", str(gate), count=SLOTS)
    for run in runs:
        stage.until_started(run)
    gate.open()
    stage.until_completed(*runs, *stage.enqueue("memory_tasks.small"))
    return worker, size_of(worker)


def enqueue(stage, task, arguments, count=1):
    if task.startswith("celery"):
        module = "from tests.long.processes import memory_tasks"
        send(stage, module, *[f"memory_tasks.{task}.delay(*{arguments!r})"] * count)
    else:
        stage.enqueue(f"memory_tasks.{task}", *arguments, count=count)


def test_large_tasks_in_turn_leave_less_than_two_of_them_need(stage):
    worker, before = start_warm(stage)
    gate = stage.gate()
    gate.open()

    for _ in range(2 * SLOTS):
        stage.until_completed(*stage.enqueue("memory_tasks.rows", str(gate)))

    until(lambda: size_of(worker) < before + 2 * NEED, "the worker is small again", 20)


@pytest.mark.parametrize(("task", "fails", "flags"), WAYS.values(), ids=WAYS)
def test_a_worker_shrinks_when_a_flood_is_over(stage, task, fails, flags):
    worker, before = start_warm(stage, *flags)
    stage.query("ALTER TABLE tenantfair_run ALTER retry_limit SET DEFAULT 0")
    gate = stage.gate()
    enqueue(stage, task, [str(gate), *[True] * fails], SLOTS)
    until(lambda: len(stage.ledger.events("filled")) == SLOTS, "all tasks hold their memory")
    assert size_of(worker) > before + (SLOTS - 1) * NEED

    gate.open()
    until(lambda: "running" not in stage.statuses(), "all runs have ended")
    assert stage.statuses().get("failed", 0) == SLOTS * fails

    until(lambda: size_of(worker) < before + 2 * NEED, "the worker is small again", 20)


def test_max_rss_keeps_a_task_process_that_can_return_its_memory(stage):
    stage.start_worker("--pool=processes", "--concurrency=1", "--max-rss=200M")

    runs = stage.enqueue("memory_tasks.rows_of_240_megabytes", count=3)
    stage.until_completed(*runs)

    assert len({line["pid"] for line in stage.ledger.events("filled")}) == 1
