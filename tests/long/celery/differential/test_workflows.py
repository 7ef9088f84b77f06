"""Random workflows that end on Celery's own worker with Redis end in the same way here."""

import json
import os
from collections import Counter, defaultdict
from contextlib import closing

from tests.long.celery.differential.drawing import draw
from tests.long.celery.differential.test_differential import Side
from tests.support.redis_server import private_redis

# WORKFLOWS=200:250 tries other seeds. A few differ by Celery's fault: on Redis, results get lost or steps
# run twice if a task replaces itself by a chord whose body ends in a group.
SEEDS = range(*map(int, os.environ.get("WORKFLOWS", "0:50").split(":")))


class WorkflowSide(Side):
    settings = f"{__package__}.workflow_settings"


def observe(side, worker, seeds):
    """Return the end and the inputs of each workflow that has ended."""
    worker.until_said("serving ['celery']")
    code = f"from {__package__}.workflows import play; play({list(seeds)})"
    done = side.manage("shell", "--command", code)
    assert done.returncode == 0, done.stderr
    given = inputs(side)
    return {
        int(seed): (end, given[int(seed)]) for seed, end in json.loads(done.stdout.splitlines()[-1]).items()
    }


def inputs(side):
    """Return for each workflow how often each step has got which arguments."""
    found = defaultdict(Counter)
    for name, *event in map(json.loads, side.events.read_text().splitlines()):
        if name == "input":
            found[int(event[0].partition(".")[0])][json.dumps(event)] += 1
    return found


def test_each_step_gets_the_same_input_and_no_run_is_left(make_stage):
    with (
        private_redis() as port,
        closing(WorkflowSide(make_stage(), "redis", f"redis://127.0.0.1:{port}")) as side,
    ):
        expected = observe(side, side.start_celery(), SEEDS)
    with closing(WorkflowSide(make_stage(), "ours", "tenantfair://")) as side:
        seen = observe(side, side.start_worker(), expected)
        unfinished = side.query("SELECT task_path, state FROM tenantfair_run WHERE finished_at IS NULL")

    assert len(expected) > len(SEEDS) / 2
    for seed, there in expected.items():
        assert seen.get(seed) == there, draw(seed)
    assert unfinished == []
