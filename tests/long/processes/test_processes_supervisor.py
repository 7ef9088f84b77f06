"""`--processes`: children are replaced and recycled, end with their supervisor, and speak with one voice."""

import os
import re
import signal
import socket
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.long.processes.stage import ROOT, is_running, until
from tests.support.monitoring.scrapes import scrape


def children_of(pid):
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def until_serving(worker, times):
    until(lambda: worker.said().count(" started on ") >= times, f"{times} children have started")
    return children_of(worker.pid)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def counter(port, series):
    with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as answer:
        return float(re.search(rf"^{re.escape(series)} (.+)$", answer.read().decode(), re.MULTILINE)[1])


def test_a_killed_child_is_replaced_and_one_signal_to_all_drains_all(stage, tmp_path):
    health, gate = tmp_path / "health", stage.gate()
    worker = stage.start_worker("--processes=2", f"--health-file={health}", "--worker-id=shop")
    killed, kept = until_serving(worker, 2)
    until(health.exists, "the health file appears")

    os.kill(killed, signal.SIGKILL)

    children = until_serving(worker, 3)
    assert len(children) == 2
    assert kept in children
    worker.until_said(f"{killed} was killed by signal 9")
    assert set(re.findall(r"Worker (\S+) started", worker.said())) == {"shop-1", "shop-2"}

    stage.until_started(stage.enqueue("hold", str(gate))[0])
    # As systemd does by default.
    for pid in (*children, worker.pid):
        os.kill(pid, signal.SIGTERM)
    until(lambda: len(children_of(worker.pid)) == 1, "the idle child ends")
    gate.open()
    assert worker.exit_code() == 0
    assert stage.statuses() == {"completed": 1}


def test_a_second_signal_is_passed_on_too(stage):
    worker = stage.start_worker("--processes=1", "--drain-timeout=3600")
    (start,) = stage.until_started(stage.enqueue("hold", str(stage.gate()))[0])
    worker.signal(signal.SIGINT)
    worker.until_said(" drains")

    worker.force(signal.SIGINT)

    assert worker.exit_code() == 1
    assert not is_running(start["pid"])


@pytest.mark.parametrize("how", ["sleep", "gil_asleep"])
def test_a_killed_supervisor_leaves_no_process(make_stage, tmp_path, how):
    stage = make_stage(STOP_GRACE=1, LEASE_SECONDS=600, DRAIN_TIMEOUT=3600)
    worker = stage.start_worker("--processes=1")
    path = tmp_path / "pid"
    (run_id,) = stage.enqueue("limited_tasks.with_subprocess", str(path), how)
    (start,) = stage.until_started(run_id)
    started = int(until(lambda: path.exists() and path.read_text(), "the task starts a process"))
    family = [start["pid"], *children_of(start["pid"]), started]

    os.kill(worker.pid, signal.SIGKILL)

    until(lambda: not any(map(is_running, family)), "the child, its watchdog and the task's process end")
    if how == "sleep":  # a frozen worker can give nothing back
        assert (stage.run(run_id)["claim_token"], stage.run(run_id)["claim_attempts"]) == (None, 0)


def test_what_a_stuck_task_has_started_ends_with_its_process(make_stage, tmp_path):
    stage = make_stage(STOP_GRACE=0.5, DEFAULT_TIMEOUT=1)
    path = tmp_path / "pid"
    stage.enqueue("limited_tasks.with_subprocess", str(path))
    stage.query("UPDATE tenantfair_run SET retry_limit = 0")

    assert stage.start_worker("--processes=1", "--batch", ready=False).exit_code() == 0

    assert stage.statuses() == {"failed": 1}
    assert not is_running(int(path.read_text()))


def test_children_are_recycled_by_max_tasks_and_their_counters_stay(stage):
    port = free_port()
    ids = stage.enqueue("quick", count=5)

    stage.start_worker("--processes=1", "--max-tasks=2", f"--metrics-port={port}")

    until(
        lambda: counter(port, 'tenantfair_task_outcomes_total{outcome="completed"}') == 5, "all are counted"
    )
    assert counter(port, 'tenantfair_worker_events_total{event="recycled"}') == 2
    assert counter(port, 'tenantfair_database_up{database="default"}') == 1
    assert counter(port, "tenantfair_task_wait_seconds_count") == 5
    assert counter(port, 'tenantfair_task_duration_seconds_bucket{le="+Inf"}') == 5
    assert len({stage.run(run_id)["result"] for run_id in ids}) == 3


def test_the_metrics_of_tasks_are_served_for_each_child(stage):
    port = free_port()
    until_serving(stage.start_worker("--processes=2", f"--metrics-port={port}"), 2)
    stage.enqueue("measured_tasks.mail", count=5)
    stage.until_all("completed")

    found = scrape(port)

    assert sum(found.get(("mails_total", child), 0) for child in "12") == 5
    assert {key[1:] for key in found if key[0] == "process_start_time_seconds"} == {("1",), ("2",)}


@pytest.mark.parametrize(("has_folder", "series"), [(False, {("1",): 1}), (True, {(): 3})])
def test_a_replaced_childs_metrics_stay_only_in_multiprocess_mode(
    stage, tmp_path, monkeypatch, has_folder, series
):
    if has_folder:
        monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    port = free_port()
    stage.enqueue("measured_tasks.mail", count=3)
    stage.start_worker("--processes=1", "--max-tasks=2", f"--metrics-port={port}")
    stage.until_all("completed")

    assert {key[1:]: value for key, value in scrape(port).items() if key[0] == "mails_total"} == series


@pytest.mark.parametrize("flag", ["--processes=1", "--max-rss=1M"], ids=["child", "successor"])
def test_a_hook_of_opentelemetry_that_hides_itself_runs_in_the_next_process_too(stage, tmp_path, flag):
    hook = tmp_path / "opentelemetry/instrumentation/auto_instrumentation"
    hook.mkdir(parents=True)
    (hook / "sitecustomize.py").write_text(
        "import os\n"
        "os.environ['PYTHONPATH'] = os.environ['PYTHONPATH'].partition(':')[2]\n"
        "os.write(2, b'instrumented')\n"
    )
    stage.enqueue("quick")

    worker = stage.start_worker(flag, launcher=["env", f"PYTHONPATH={hook}:{ROOT}"])

    until(lambda: worker.said().count("instrumented") >= 2, "the hook has run twice")


def test_a_long_task_in_a_recycled_child_does_not_hold_up_its_successor(stage):
    gate = stage.gate()
    stage.start_worker("--processes=1", "--max-tasks=1")
    stage.until_started(stage.enqueue("hold", str(gate))[0])

    stage.until_started(stage.enqueue("quick")[0])

    gate.open()
    stage.until_all("completed")


def test_a_child_that_waits_for_its_last_task_is_healthy(stage, tmp_path):
    health, gate = tmp_path / "health", stage.gate()
    ids = stage.enqueue("hold", str(gate), count=2)
    stage.start_worker("--processes=1", "--max-tasks=1", f"--health-file={health}")
    for run_id in ids:
        stage.until_started(run_id)

    for _ in range(2):
        health.unlink(missing_ok=True)
        until(health.exists, "the health file is touched")

    gate.open()
    stage.until_all("completed")


@pytest.mark.parametrize("options", [(), ("--processes=1",)], ids=["plain", "supervised"])
def test_a_process_that_has_grown_past_max_rss_is_replaced(stage, options):
    worker = stage.start_worker("--max-rss=150M", *options)

    stage.enqueue("limited_tasks.grow", 150)

    until_serving(worker, 2)
    assert "more than its limit" in worker.said()
    stage.enqueue("quick")
    stage.until_all("completed")


def test_a_batch_ends_when_all_children_have_run_out_of_work(stage):
    stage.enqueue("quick", count=3)

    assert stage.start_worker("--processes=2", "--batch", "--max-tasks=2", ready=False).exit_code() == 0

    assert stage.statuses() == {"completed": 3}


def test_a_schema_that_does_not_fit_ends_the_supervisor_with_78(stage):
    stage.query("DROP TABLE tenantfair_policy CASCADE")

    worker = stage.start_worker("--processes=2", ready=False)

    assert worker.exit_code() == 78
    assert "starting another" not in worker.said()


def test_a_change_of_code_replaces_the_children(stage, tmp_path):
    changed = tmp_path / "changed.py"
    changed.touch()
    worker = stage.start_worker("--processes=1", "--reload")
    before = children_of(worker.pid)

    # Again and again, since the watcher may not have seen the file yet.
    until(lambda: changed.touch() or " drains" in worker.said(), "the change is noticed")

    assert until_serving(worker, 2) != before
    worker.signal(signal.SIGTERM)
    assert worker.exit_code() == 0
