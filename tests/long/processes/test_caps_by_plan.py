"""Real workers keep each customer at its plan's exports, and still send its mail."""

import json
from collections import Counter

from tests.long.processes.stage import until
from tests.long.processes.test_queue_limits import service  # noqa: F401 - a fixture


def test_free_gets_one_export_and_pro_three_while_both_get_their_mail(make_stage, service):  # noqa: F811
    def set_exports(tenant, cap):
        assert (
            stage.manage("tenantfair_caps", "configure", tenant, f"--queue-caps=exports={cap}").returncode
            == 0
        )

    def exporting():
        with service.lock:
            return Counter(call["tenant"] for call in service.waiting)

    stage = make_stage(DEFAULT_MAX_ACTIVE_RUNS=10, CONCURRENCY=10, QUEUE_CAPS={"exports": 1})
    set_exports("pro", 3)
    service.is_open.clear()
    stage.query(
        "INSERT INTO tenantfair_run (tenant_id, task_path, queue_name, args, wake_at)"
        " SELECT unnest(%s::text[]), 'tests.long.processes.service_tasks.call', 'exports', %s::jsonb, now()",
        ["free", "pro"] * 20,
        json.dumps([service.server_port]),
    )
    for _ in range(2):
        stage.start_worker()
    until(lambda: exporting().total() >= 4, "the first exports")

    stage.until_completed(
        *(run for tenant in ("free", "pro") for run in stage.enqueue("quick", tenant=tenant))
    )
    assert exporting() == {"free": 1, "pro": 3}

    set_exports("free", 3)
    until(lambda: exporting().total() >= 6, "the exports of the new plan")
    service.is_open.set()
    stage.until_all("completed")
    assert service.peak == 6
