"""The last release and the working tree serve one database under load, through an upgrade and a rollback."""

import time

import pytest
from django.db import connections

from tests.install.sites import running_site
from tests.support.db.domains import migrate, scratch_alias
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.releases import LAST_RELEASE

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

LEDGER = """
CREATE TABLE ledger (id serial, run_id uuid, began timestamptz DEFAULT clock_timestamp(), ended timestamptz);
CREATE TABLE ticks (tenant text, tick timestamptz);
CREATE FUNCTION note_tick() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO ticks VALUES (NEW.tenant_id, NEW.wake_at); RETURN NULL; END';
CREATE TRIGGER note_tick AFTER INSERT ON tenantfair_run
    FOR EACH ROW WHEN (NEW.task_path = 'site_rolling.tick') EXECUTE FUNCTION note_tick();
"""
COMPLETED_BY = "SELECT count(*) FROM tenantfair_run WHERE status = 'completed' AND worker_ids ->> -1 = %s"
UNFINISHED = (
    "SELECT count(*) FROM tenantfair_run WHERE finished_at IS NULL AND task_path <> 'site_rolling.tick'"
)
ENDINGS = """
SELECT DISTINCT task_path, status, failures, (SELECT count(*) FROM ledger WHERE run_id = run.run_id)
FROM tenantfair_run AS run WHERE finished_at IS NOT NULL OR poisoned_at IS NOT NULL
"""
MOST_AT_ONCE = """
SELECT max(at_once) FROM (
    SELECT sum(step) OVER (ORDER BY moment, step) AS at_once
    FROM ledger JOIN tenantfair_run USING (run_id)
    CROSS JOIN LATERAL (VALUES (began, 1), (ended, -1)) AS e (moment, step)
    WHERE tenant_id LIKE %s
) AS counted
"""


class Deployment:
    """The two sites, and the database that they share."""

    def __init__(self, alias, old, new):
        self.alias, self.old, self.new = alias, old, new

    def rows(self, query, *params):
        with connections[self.alias].cursor() as cursor:
            return cursor.execute(query, params or None).fetchall()

    def value(self, query, *params):
        return self.rows(query, *params)[0][0]

    def until(self, condition, what):
        deadline = time.monotonic() + 2 * LONGEST_WAIT_SECONDS
        while True:
            assert (self.old("ended"), self.new("ended")) == ({}, {})
            if condition():
                return
            assert time.monotonic() < deadline, f"never happened: {what}"
            time.sleep(0.1)

    def let_work(self, *workers):
        """Return when each of the workers has completed ten more runs, and both kinds of tick have fired."""
        goals = {worker: self.value(COMPLETED_BY, worker) + 10 for worker in workers}
        since = self.value("SELECT clock_timestamp()")
        self.until(
            lambda: all(self.value(COMPLETED_BY, worker) >= goal for worker, goal in goals.items()),
            f"{workers} complete runs",
        )
        ticked = "SELECT count(DISTINCT tenant) FROM ticks WHERE tick > %s"
        self.until(lambda: self.value(ticked, since) == 2, "the periodic tasks fire")


@pytest.fixture
def deployment(tmp_path):
    with (
        scratch_alias("tf_rolling") as alias,
        running_site("site_rolling", tmp_path / "old", LAST_RELEASE, default=alias) as old,
        running_site("site_rolling", tmp_path / "new", None, default=alias) as new,
    ):
        old("install")
        with connections[alias].cursor() as cursor:
            cursor.execute(LEDGER)
        yield Deployment(alias, old, new)


def test_no_run_is_lost_doubled_failed_or_stuck_and_caps_are_exact(deployment):
    alias, old, new = deployment.alias, deployment.old, deployment.new
    old("enqueue_long")
    old("start_web")
    old("start_worker", "old")
    deployment.let_work("old")
    assert new("refuses_to_start")

    # The upgrade begins.
    migrate(alias)
    deployment.let_work("old")
    new("start_worker", "new")
    new("start_web")
    deployment.let_work("old", "new")

    # The code is rolled back, with runs of the new release in the backlog.
    enqueued = new("stop", "web")
    assert new("stop", "worker") == 0
    deployment.let_work("old")
    old("end_long")
    assert old("stop", "worker") == 0
    old("start_worker", "restarted")
    deployment.let_work("restarted")
    assert old("grave_findings") == []

    # The second upgrade goes to the end.
    new("start_worker", "new")
    deployment.let_work("restarted", "new")
    assert old("stop", "worker") == 0
    deployment.let_work("new")
    enqueued += old("stop", "web")
    deployment.until(lambda: deployment.value(UNFINISHED) == 0, "the backlog is finished")
    assert new("stop", "worker") == 0

    completed = deployment.rows("SELECT run_id::text FROM tenantfair_run WHERE status = 'completed'")
    assert set(enqueued) <= {run_id for (run_id,) in completed}
    # Each task with its only ending: status, failures and starts.
    assert sorted(deployment.rows(ENDINGS)) == [
        ("site_rolling.fails_once", "completed", 1, 2),
        ("site_rolling.long", "completed", 0, 1),
        ("site_rolling.plain", "completed", 0, 1),
        ("site_rolling.snoozes_once", "completed", 0, 2),
        ("site_rolling.tick", "completed", 0, 1),
    ]
    assert deployment.rows("SELECT * FROM ticks GROUP BY tenant, tick HAVING count(*) > 1") == []
    caps = {"alone": 2, "member 1": 2, "member 2": 2, "member %": 3}
    assert {tenants: deployment.value(MOST_AT_ONCE, tenants) for tenants in caps} == caps
    assert new("grave_findings") == []
