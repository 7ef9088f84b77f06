"""A chord costs its members' runs and a few more, whatever its size."""

import json

from tests.long.processes.stage import until

MEMBERS = 4_000

UNFINISHED = "SELECT 1 FROM tenantfair_run WHERE finished_at IS NULL LIMIT 1"
BODY = "SELECT result FROM tenantfair_run WHERE task_path = 'celery:shop.total'"
OWN_STARTS = """
    SELECT sum(jsonb_array_length(worker_ids)) AS n FROM tenantfair_run
    WHERE task_path LIKE 'celery:celery.%%'
"""


def test_a_chord_of_4000_ends_at_a_cap_of_one_without_polling_its_members(shop):
    assert shop.manage("tenantfair_caps", "set", "acme", "1").returncode == 0
    shop.send(f"from celery import chord; chord([echo.s('acme', n) for n in range({MEMBERS})], total.s())()")
    shop.start_worker("--concurrency=4")

    with shop.connect() as watcher:
        until(lambda: not watcher.execute(UNFINISHED).fetchone(), "all runs end", seconds=600)

    (body,) = shop.query(BODY)
    assert json.loads(body["result"]["text"])["result"] == sum(range(MEMBERS))
    assert shop.query("SELECT DISTINCT tenant_id FROM tenantfair_run") == [{"tenant_id": "acme"}]
    assert shop.query(OWN_STARTS)[0]["n"] < 30
