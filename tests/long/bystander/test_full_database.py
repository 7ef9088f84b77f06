"""`explain` and the health check name another database whose full server holds the threads."""

from contextlib import closing
from datetime import timedelta

import pytest

from tenantfair import monitoring, runs
from tenantfair.models import WorkerStatus
from tests.long.bystander.tasks import query, work
from tests.long.bystander.test_bystander import Scene
from tests.support.db.refusals import allow, refused_role  # noqa: F401

pytestmark = pytest.mark.django_db(transaction=True)

SENTENCE = "The server of the database 'reports' is full"


@pytest.mark.parametrize("pool", ["threads", "processes"])
def test_they_name_it_and_advise_no_more_threads(settings, tmp_path, refused_role, monkeypatch, pool):  # noqa: F811
    monkeypatch.setenv("PROCESS_LIMITED_ROLE", refused_role)
    with closing(Scene(tmp_path, 0, {"POOL": pool, "CONCURRENCY": 2, "RESERVE_PROCESS": False})) as scene:
        scene.settings, settings.TENANTFAIR = "tests.long.bystander.settings", scene.tenantfair
        scene.start_worker()
        waiting = [scene.send(1, query, "reports", tenant=tenant)[0] for tenant in "ab"]
        scene.until(WorkerStatus.objects.filter(awaited__has_keys=waiting).exists, "the worker reports both")
        [behind] = scene.send(1, work, tenant="quiet")

        for why in map(runs.explain, (waiting[0], behind)):
            assert (why.waits_for, why.full_database) == ("connection", "reports")
            assert SENTENCE in why.sentence
            assert why.advice == "Raise its limit on connections, or give those tasks a time limit."
        assert runs.explain(behind, tenant_id="quiet").full_database is None
        [warning] = monitoring.warnings(kinds=["connections_scarce"])
        assert warning.message.startswith(SENTENCE)
        thresholds = monitoring.Thresholds(max_wait=timedelta(0))
        [late] = monitoring.problems(thresholds=thresholds, kinds=["long_wait"])
        assert SENTENCE in late.message
        assert "--concurrency" not in late.message

        allow(refused_role, -1)
        scene.until_completed(*waiting, behind)
        scene.until(WorkerStatus.objects.filter(awaited={}).exists, "the worker reports the end of the wait")
