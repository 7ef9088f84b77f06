"""Real workers keep each customer at its plan's exports, and still send its mail."""

import json
from collections import Counter
from datetime import timedelta
from itertools import pairwise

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


def test_free_and_pro_sync_at_their_own_rates_while_both_get_their_mail(make_stage):
    stage = make_stage(DEFAULT_MAX_ACTIVE_RUNS=10, QUEUE_RATES={"sync": "1/h"})
    stage.start_worker(), stage.start_worker()
    assert stage.manage("tenantfair_caps", "configure", "pro", "--queue-rates=sync=5/s").returncode == 0
    stage.query(
        "INSERT INTO tenantfair_run (run_id, tenant_id, task_path, queue_name, wake_at)"
        " SELECT gen_random_uuid(), tenant, 'tests.long.processes.tasks.quick', 'sync', now()"
        " FROM unnest(ARRAY['free', 'pro']) AS tenant, generate_series(1, 100)"
    )

    def starts(tenant):
        sql = "SELECT started_at FROM tenantfair_run WHERE (tenant_id, queue_name) = (%s, 'sync')"
        return sorted(row["started_at"] for row in stage.query(f"{sql} AND started_at IS NOT NULL", tenant))

    until(lambda: len(starts("pro")) >= 10, "pro syncs")
    stage.until_completed(*stage.enqueue("quick", tenant="free"), *stage.enqueue("quick", tenant="pro"))

    assert len(starts("free")) == 1
    assert min(later - earlier for earlier, later in pairwise(starts("pro"))) >= timedelta(milliseconds=200)
