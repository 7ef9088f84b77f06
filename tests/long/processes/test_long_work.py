"""An export outlasts its time limit wherever it runs."""

import pytest

from tests.long.processes.stage import until


@pytest.mark.parametrize("flag", ["--pool=threads", "--pool=processes", "--event-loop"])
def test_it_spends_no_retry_and_keeps_its_last_progress(make_stage, flag):
    stage = make_stage(STOP_GRACE=20)
    stage.query(
        "INSERT INTO tenantfair_run (tenant_id, task_path, args, wake_at, retry_limit)"
        " SELECT 'acme', 'tests.long.processes.ordered_tasks.' || unnest(%s::text[]), '[7]', now(), 0",
        ["export", "export_async"],
    )
    stage.start_worker(flag, "--concurrency=2")
    until(lambda: "running" not in stage.statuses(), "both end")

    for run in stage.query("TABLE tenantfair_run"):
        assert (run["status"], run["errors"], run["last_progress"]["done"]) == ("completed", [], 7)
        assert len(run["worker_ids"]) > 1
