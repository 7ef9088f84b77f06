"""A command serves the metrics by task of all its processes, in every pool."""

import socket

import pytest

from tests.long.processes.stage import until
from tests.long.processes.test_celery import APP, send
from tests.support.monitoring.scrapes import scrape

ATTEMPTS = "tenantfair_by_task_attempts_total"
QUICK = "default", "tests.long.processes.tasks.quick"


def start(stage, *flags):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    stage.start_worker(f"--metrics-port={port}", *flags)
    return port


@pytest.mark.parametrize("flags", [["--processes=2"], ["--pool=processes"], ["--event-loop"]], ids=str)
def test_attempts_add_up(make_stage, flags):
    stage = make_stage(METRICS_BY_TASK=True, LEASE_SECONDS=60)
    port = start(stage, *flags)
    for tenant in ("acme", "globex", "initech"):
        stage.enqueue("quick", tenant=tenant, count=10)
    wanted = [(ATTEMPTS, "completed", *QUICK)]
    wanted += [(f"tenantfair_by_task_{name}_seconds_count", *QUICK) for name in ("wait", "duration")]

    stage.until_all("completed")

    until(lambda: list(map(scrape(port).get, wanted)) == [30] * 3, "all are counted")
    assert "acme" not in str(scrape(port))


def test_many_tasks_are_all_counted_in_bounded_series(make_stage):
    stage = make_stage(METRICS_BY_TASK=True, LEASE_SECONDS=60)
    stage.query(
        "INSERT INTO tenantfair_run (tenant_id, task_path, queue_name, wake_at)"
        " SELECT 't' || n, %s, 'q' || n, now() FROM generate_series(1, 300) AS n",
        QUICK[1],
    )
    port = start(stage, "--processes=2")
    stage.until_all("completed")

    def counts():
        return [value for key, value in scrape(port).items() if key[:2] == (ATTEMPTS, "completed")]

    until(lambda: sum(counts()) == 300, "all are counted")
    assert len(counts()) <= 201


def test_a_celery_task_has_its_celery_name(make_stage):
    stage = make_stage(METRICS_BY_TASK=True, POOL="threads", CELERY={"APP": APP})
    send(stage, "app.tasks['celery.accumulate'].delay(1)")
    port = start(stage)

    until(lambda: scrape(port).get((ATTEMPTS, "completed", "celery", "celery.accumulate")), "it is counted")


def test_without_the_setting_no_task_is_named(stage):
    stage.enqueue("quick")
    port = start(stage)

    until(lambda: scrape(port)["tenantfair_task_outcomes_total", "completed"], "it is counted")

    assert "quick" not in str(scrape(port))
