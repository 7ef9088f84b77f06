"""A failed attempt leaves neither its variables nor the process that it has given up on."""

import pytest

MODULE = "tests.long.processes.failing_tasks"


@pytest.mark.parametrize("flag", ["--pool=threads", "--pool=processes", "--event-loop"])
def test_nothing_is_left_without_a_garbage_collection(make_stage, flag):
    stage = make_stage(CONCURRENCY=1, LEASE_SECONDS=60, POOL="threads", CELERY={"APP": f"{MODULE}.app"})
    stage.enqueue("failing_tasks.send")

    assert stage.start_worker("--batch", flag).exit_code() == 0

    (run,) = stage.query("SELECT result FROM tenantfair_run WHERE task_path = %s", f"{MODULE}.left")
    assert run["result"] == [3]
