"""Databases that a release has filled migrate whole, and processes of the last one go on using them."""

import time
from functools import cache
from typing import get_args

import pytest
from django.db import connections

from tenantfair import runs, schema
from tenantfair.models import Run
from tests.install.sites import around_each_commit, running_site, without_additions
from tests.support.db.domains import migrate, scratch_alias, scratch_domain
from tests.support.db.snapshot import dump
from tests.support.releases import LAST_RELEASE, since
from tests.support.worker_parts import until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

also_later_releases = pytest.mark.parametrize("release", since("0.2.0"))


@pytest.fixture
def release():
    return "0.2.0"


@pytest.fixture
def aliases():
    with scratch_alias("tf_upgrade") as default, scratch_alias("tf_upgrade_east") as east:
        yield {"default": default, "east": east}


@pytest.fixture
def old(tmp_path, aliases, release):
    with running_site("site_0_2_0", tmp_path / "old", release, **aliases) as call:
        call("install")
        yield call


@pytest.fixture
def new(tmp_path, aliases):
    with running_site("site_0_2_0", tmp_path / "new", None, **aliases) as call:
        yield call


def migrate_both(aliases):
    for alias in aliases.values():
        migrate(alias)


def row_counts(alias):
    """Count the rows of each table of the app, also of those that have no model."""
    with connections[alias].cursor() as cursor:
        tables = connections[alias].introspection.table_names(cursor)
        return {
            table: cursor.execute(f"SELECT count(*) FROM {table}").fetchone()[0]
            for table in tables
            if table.startswith("tenantfair_")
        }


def objects(alias):
    """Return the app's part of the schema, without the policy row."""
    parts = dump(alias).strip().split("\n\n\n")
    return [part for part in parts if "tenantfair_" in part and not part.startswith("-- ROW")]


@cache
def objects_of_a_new_database():
    with scratch_domain("tf_fresh") as fresh:
        return objects(fresh)


@also_later_releases
def test_everything_that_was_stored_reads_the_same_after_the_upgrade(old, new, aliases, release):
    alias, began = aliases["default"], time.monotonic()
    raised = old("populate")
    released, released_counts = old("read_back"), row_counts(alias)
    assert {run["state"] for run in released["default"]["runs"]} == set(get_args(runs.State))
    assert set(raised) <= {path for result in released["default"]["results"] for path, _ in result["errors"]}
    # Pending deltas exist only inside a transaction.
    if release == "0.2.0":
        assert [table for table, count in released_counts.items() if not count] == ["tenantfair_pending"]

    migrate_both(aliases)

    assert objects(alias) == objects_of_a_new_database()
    assert [schema.problems(each) for each in aliases.values()] == [[], []]
    counts = row_counts(alias)
    if release == "0.2.0":  # it had no roster, so the last migration wakes every tenant
        assert counts.pop("tenantfair_nudge") > released_counts.pop("tenantfair_nudge")
    assert without_additions(counts, released_counts) == released_counts
    assert without_additions(new("read_back"), released) == released
    # No worker serves the due runs, so the test's own duration must not count as a stall.
    assert new("grave_findings", time.monotonic() - began) == []
    assert new("open_the_admin") == [200]


@also_later_releases
def test_a_new_worker_finishes_the_runs_that_the_release_left_unfinished(old, new, aliases):
    hand_over(old, new, aliases)


@pytest.mark.parametrize("release", [LAST_RELEASE])
def test_after_a_rollback_the_last_release_finishes_the_runs_of_todays_code(old, new, aliases):
    migrate_both(aliases)
    hand_over(new, old, aliases)


def hand_over(old, new, aliases):
    """Check that the site `new` finishes what `old` has begun."""
    raised = old("populate")
    pickled, keyed = old("pickled_tasks"), old("enqueue_the_key_again")

    migrate_both(aliases)

    assert new("enqueue_the_key_again") == keyed
    assert new("work") == 0
    finished_by_the_release = {
        "completed": [2],
        "failed": ["failed"] * len(raised),
        "cancelled": ["cancelled"],
        "row": [2],  # neither tick fires again
        "ticked": [29],
    }
    due = {
        "": [2],
        "42": [2],
        "expired": ["survived"],
        "keyed": [2],
        "member": [2, 2, 2],
        "ordered": [51, 1, -4],
        "rated": [2],
        "ready": [2],
        "traced": [2],
    }
    held_back = {
        "claimed": ["claimed"],
        "paused": ["queued"],
        "poisoned": ["poisoned"],
        "queues": [2, 2, 2, "queued"],
        "reaped": ["scheduled"],
        "retried": ["scheduled"],
        "scheduled": ["scheduled"],
        "snoozed": ["scheduled"],
        "waiting": ["waiting"],
    }
    assert new("outcomes") == {
        "default": finished_by_the_release | due | held_back | {"held": [2]},
        "east": {"moved": ["queued", "queued"]},
    }

    old("finish_the_held_lease")
    new("lift_every_hold")
    assert new("work") == 0

    let_go = {
        "claimed": ["by its first worker"],
        "paused": [2],
        "poisoned": [2],
        "queues": [2, 2, 2, 2],
        "reaped": [2],
        "retried": [2],
        "scheduled": [2],
        "snoozed": [{"slept": True}],
        "waiting": [[{"step": 1}, ["go"]]],
    }
    assert new("outcomes") == {
        "default": finished_by_the_release | due | let_go | {"held": [2]},
        "east": {"moved": [2, 2]},
    }
    assert new("enqueue_pickled", pickled) == [
        ["site_0_2_0.fail_first", "pickled", "mail", 5, 7],
        ["site_0_2_0.snooze_first", None, "default", 0, 0],
    ]


@pytest.mark.parametrize("release", [LAST_RELEASE])
def test_a_released_web_process_works_at_every_step_of_the_upgrade_and_after_it(old, new, aliases):
    enqueued = old("serve_requests")

    with around_each_commit(aliases["default"], lambda: enqueued.extend(old("serve_requests"))):
        migrate_both(aliases)
    enqueued += old("serve_requests")

    assert old("open_the_admin") == [200]
    assert new("work") == 0
    assert old("results", enqueued) == [2] * len(enqueued)
    assert new("grave_findings") == []


@pytest.mark.parametrize("release", [LAST_RELEASE])
def test_a_released_worker_that_is_running_goes_on_after_the_upgrade_also_with_batches(old, new, aliases):
    old("start_worker")
    assert old("run_on_that_worker") == 2

    migrate_both(aliases)

    assert old("run_on_that_worker") == 2
    stages = new("enqueue_batch")
    completed = Run.objects.using(aliases["default"]).filter(status="completed")
    until(completed.filter(run_id=stages[-1]).exists, "the last stage has run")
    assert old("results", stages) == [1, 2, 3]
