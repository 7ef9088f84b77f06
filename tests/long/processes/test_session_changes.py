"""Whatever tasks do to their sessions, the next one observes what it would on a new connection."""

import json

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.long.processes import session_changes
from tests.long.processes.stage import ROOT, until
from tests.support.docs_pages import code, table

DIFFERENCES = {
    name
    for row in table(ROOT / "docs/reference/databases.md", "Connections of tasks")
    for name in code(row[0])
}
ENQUEUE = (
    "INSERT INTO tenantfair_run (tenant_id, task_path, args, retry_limit, wake_at)"
    " SELECT 'acme', %s, jsonb_build_array(names), 0, now() FROM jsonb_array_elements(%s::jsonb) AS names"
)
changes = st.lists(st.sampled_from(list(session_changes.CHANGES)), max_size=4, unique=True)


@pytest.mark.parametrize("project", ["settings", "persistent", "pooled"])
@pytest.mark.parametrize("place", ["--pool=threads", "--pool=processes", "--event-loop"])
def test_a_reused_session_differs_from_a_new_one_only_as_the_manual_lists(make_stage, place, project):
    stage = make_stage(CONCURRENCY=1, LEASE_SECONDS=600, POLL_INTERVAL=0.05)
    stage.settings = f"tests.long.processes.{project}"
    path = f"{session_changes.__name__}.{'on_loop' if place == '--event-loop' else 'observe_and_change'}"
    stage.start_worker(place)
    found = set()

    def observe(tasks):
        before = len(stage.ledger.events("observed"))
        stage.query(ENQUEUE, path, json.dumps(tasks))
        until(lambda: "running" not in stage.statuses(), "the tasks end")
        lines = stage.ledger.events("observed")[before:]
        assert len(lines) == len(tasks)
        return [line["seen"] for line in lines]

    (new,) = observe([[]])

    @settings(max_examples=8, deadline=None, derandomize=True, database=None)
    @example([[name] for name in session_changes.CHANGES])
    @given(st.lists(changes, min_size=2, max_size=6))
    def check(tasks):
        # Django's pool hands its four sessions out in turn.
        seen = observe([*tasks, *[[]] * 4])
        found.update(different := {name for each in seen for name in new if each[name] != new[name]})
        assert different - DIFFERENCES == set()

    check()

    assert found == DIFFERENCES
    errors = stage.query("SELECT errors #>> '{0,exception_class_path}' AS path FROM tenantfair_run")
    assert {row["path"] for row in errors} <= {None, "tenantfair.exceptions.TransactionLeftOpen"}
