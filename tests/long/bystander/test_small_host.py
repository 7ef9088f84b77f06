"""The README's line for a small host."""

from contextlib import closing

import pytest
from django.db import connection

from tenantfair import runs
from tenantfair.models import Run, WorkerStatus
from tests.long.bystander.tasks import work
from tests.long.bystander.test_bystander import Scene
from tests.support.docs_pages import ROOT, blocks

pytestmark = pytest.mark.django_db(transaction=True)

OTHER_SESSIONS = """
    SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND backend_type = 'client backend' AND backend_start > %s
"""


def test_it_needs_one_worker_process_and_at_most_ten_connections(tmp_path):
    def is_done():
        counts.append(cursor.execute(OTHER_SESSIONS, [began]).fetchone()[0])
        return not Run.objects.exclude(status="completed").exists()

    names, counts = {"TENANTFAIR": {}}, []
    exec(next(each.text for each in blocks(ROOT / "README.md") if "RESERVE_PROCESS" in each.text), names)
    runs.enqueue_many(runs.NewRun(task=work, tenant_id=number % 25) for number in range(500))
    with closing(Scene(tmp_path, 0, names["TENANTFAIR"])) as scene, connection.cursor() as cursor:
        (began,) = cursor.execute("SELECT now()").fetchone()
        scene.start_worker()
        scene.until(is_done, "all runs complete")

        assert (
            WorkerStatus.objects.count() == len({line["pid"] for line in scene.ledger.events("start")}) == 1
        )
    assert 4 < max(counts) <= 10
