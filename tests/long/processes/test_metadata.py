"""Each way in which a worker executes tasks gives every run its own metadata."""

import json
import secrets

import pytest


@pytest.mark.parametrize(
    "settings", [{}, {"POOL": "processes"}, {"EVENT_LOOP": True}], ids=["threads", "processes", "loop"]
)
def test_a_task_and_what_it_enqueues_see_only_their_own(make_stage, settings):
    stage = make_stage(**settings)
    # A claim leaves large payloads out, and they are read later.
    for task in ("send", "send_async"):
        for tenant, ballast, metadata in [
            ("small", "", {"language": "fr"}),
            ("none", "", None),
            ("large", "", {"x": secrets.token_urlsafe(3000)}),
            ("beside large", secrets.token_urlsafe(300_000), {"language": "de"}),
        ]:
            (run_id,) = stage.enqueue(f"metadata_tasks.{task}", ballast, tenant=f"{task} {tenant}")
            text = metadata and json.dumps(metadata)
            stage.query("UPDATE tenantfair_run SET metadata = %s WHERE run_id = %s::uuid", text, run_id)
    given = {row["tenant_id"]: row["metadata"] or {} for row in stage.query("SELECT * FROM tenantfair_run")}

    stage.start_worker()
    stage.until_all("completed")

    found = stage.query("SELECT tenant_id, result FROM tenantfair_run")
    assert [row["result"] for row in found] == [[given[row["tenant_id"]]] * 2 for row in found]
    assert len(found) == 2 * len(given)
