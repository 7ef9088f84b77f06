"""A command of several processes treats log files, pools and failed loads as one."""

import os
import signal

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_first_setup import start  # noqa: F401 - a fixture
from tests.long.processes.test_reserve_process import SPLIT, reserve

# ruff: noqa: F811
ROTATING = """
    import logging.handlers
    logging.getLogger("shop").addHandler(logging.handlers.TimedRotatingFileHandler("shop.txt"))
    main()
"""


@pytest.mark.parametrize(
    ("settings", "flags", "task", "warnings"),
    [
        ({}, [], "quick", 0),
        (SPLIT, [], "quick", 1),
        ({}, ["--processes=2"], "quick", 1),
        ({"POOL": "processes"}, ["--concurrency=1"], "quick", 1),
        ({}, [], "connection_tasks.query_apart", 1),
    ],
)
def test_a_shared_rotating_log_is_named_once(stage, start, settings, flags, task, warnings):
    stage.tenantfair |= settings
    command = start(ROTATING, *flags, f"--health-file={stage.folder / 'healthy'}")
    stage.until_completed(*stage.enqueue(task))
    until((stage.folder / "healthy").exists, "all workers have reported")
    command.signal(signal.SIGTERM)

    assert (command.exit_code(), command.said().count("WatchedFileHandler")) == (0, warnings)


def test_the_two_workers_share_the_pools_minimum(stage, start):
    stage.tenantfair |= SPLIT | {"CONCURRENCY": 5}
    script = """
        from django.conf import settings
        from django.db import connection
        settings.DATABASES["default"]["CONN_MAX_AGE"] = 0
        settings.DATABASES["default"].setdefault("OPTIONS", {})["pool"] = {"min_size": 10}
        signal.signal(signal.SIGUSR1, lambda *_: note("pool", **connection.pool.get_stats()))
        main()
    """
    command = start(script, f"--health-file={stage.folder / 'healthy'}", ready=True)
    command.until_said("with 3 threads"), reserve(stage)
    # The supervisor forwards a signal only to workers that have reported to it.
    until((stage.folder / "healthy").exists, "all workers have reported")
    command.signal(signal.SIGUSR1)

    until(lambda: len(stage.ledger.events("pool")) == 2, "both workers answer")
    assert {(line["pool_min"], line["pool_max"]) for line in stage.ledger.events("pool")} == {
        (6, 10),
        (4, 10),
    }


@pytest.mark.parametrize("flag", ["--processes=1", "--reload"])
def test_a_replacement_of_the_reserve_that_fails_to_load_is_tried_again(stage, start, flag):
    stage.tenantfair |= SPLIT
    command = start("assert not Path('broken').exists()\nmain()", flag)
    first = reserve(stage)["pid"]

    (stage.folder / "broken").touch()
    os.kill(first, signal.SIGKILL)
    command.until_said("ended with exit code 1")
    (stage.folder / "broken").unlink()

    reserve(stage, after=first)
    assert "opens a port" not in command.said()
