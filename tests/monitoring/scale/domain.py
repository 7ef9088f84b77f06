"""A domain that grows, and the count of the rows that a reader takes from it."""

from __future__ import annotations

from collections import Counter
from datetime import timedelta
from pathlib import Path

from django.db import connection, transaction
from django.db.models.functions import Now
from django.utils import timezone

from tenantfair import policy
from tenantfair.models import Survey, WorkerStatus
from tenantfair.monitoring import activity, survey
from tests.support.factories import policy_in_force
from tests.support.monitoring.worker_rows import report_worker

RUNS_PER_TENANT = 40

_PLAIN_INDEXES = """
SELECT indexrelid::regclass::text, pg_get_indexdef(indexrelid) FROM pg_index
WHERE indrelid = 'tenantfair_run'::regclass AND NOT indisunique
"""
# Each new tenant also has a periodic task and an entry in the history. A few of the first have a cap
# or are paused, so that those filters have to pass over a growing number of others.
_BESIDE_RUNS = """
WITH new AS (SELECT scope_key FROM tenantfair_partition WHERE scope_key >= %(first)s),
limited AS (
    UPDATE tenantfair_partition SET max_active = 2, paused = scope_key LIKE '%%00'
    WHERE scope_key >= %(first)s AND scope_key < 'tenant-00250' AND scope_key LIKE '%%0'
),
history AS (
    INSERT INTO tenantfair_auditentry (actor, action, scope_key, before, after)
    SELECT 'ops', 'tenant', key, '{}', '{}' FROM new, unnest(ARRAY[scope_key, 'noisy']) AS key
)
INSERT INTO tenantfair_periodictask
    (tenant, name, task, cron, every, timezone, missed, args, kwargs, enabled, last_error)
SELECT scope_key, 'digest', 'shop.tasks.report', '', 3600, '', 'once', '[]', '{}', true, '' FROM new
"""
# Rows that scans of a table returned, and entries that scans of an index returned, in this transaction.
_ROWS_READ = """
SELECT relname, pg_stat_get_xact_tuples_returned(oid) FROM pg_class
WHERE relnamespace = current_schema()::regnamespace AND relname LIKE 'tenantfair%' AND relkind IN ('r', 'i')
"""


class GrowingDomain:
    """A domain in the test database. What it adds is committed."""

    def __init__(self):
        self.runs = 0
        self._start = timezone.now() - timedelta(minutes=50)
        policy_in_force()
        policy.put_override("noisy", 3)
        report_worker(worker_id="worker-1", busy=4)
        failures = Counter({("shop.tasks.report", "builtins.OSError"): 9})
        activity.record(activity.Tally(starts=20, completed=11, failures=failures))

    def grow_to(self, runs):
        """Add runs and tenants, analyze the tables, and take one pass of the survey."""
        with transaction.atomic(), connection.cursor() as cursor:
            # Building an index afterwards is several times faster than inserting into it.
            cursor.execute(_PLAIN_INDEXES)
            indexes = dict(cursor.fetchall())
            cursor.execute(f"DROP INDEX {', '.join(indexes)}")
            numbers = {"first": self.runs, "last": runs - 1, "start": self._start}
            cursor.execute(Path(__file__).with_name("grow.sql").read_text(), numbers)
            cursor.execute("SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL maintenance_work_mem = '128MB'")
            cursor.execute(";".join(indexes.values()))
            cursor.execute(_BESIDE_RUNS, {"first": f"tenant-{self.runs // RUNS_PER_TENANT:05}"})
        self.runs = runs
        with connection.cursor() as cursor:
            cursor.execute("VACUUM (ANALYZE)")
        Survey.objects.all().delete()
        while not Survey.objects.exclude(finished_at=None).exists():
            Survey.objects.update(next_step_at=Now())
            survey.step("default")


def rows_read(read):
    """Call `read()`, and return the rows that it read by table and index."""
    WorkerStatus.objects.update(seen_at=Now())
    with transaction.atomic(), connection.cursor() as cursor:
        # The rows that a parallel worker reads are not counted for this session.
        cursor.execute("SET LOCAL max_parallel_workers_per_gather = 0")
        cursor.execute(_ROWS_READ)
        before = Counter(dict(cursor.fetchall()))
        read()
        cursor.execute(_ROWS_READ)
        return Counter(dict(cursor.fetchall())) - before
