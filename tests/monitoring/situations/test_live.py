"""Each situation of the table on real workers, with shortened thresholds. The release check runs this."""

import pytest

from tenantfair import monitoring, runs
from tenantfair.models import Run
from tenantfair.monitoring import findings
from tests.contrib.celery.conftest import celery_project  # noqa: F401 - a fixture
from tests.monitoring.situations import live, verdict
from tests.monitoring.situations.site import Site, shorten_thresholds
from tests.monitoring.situations.table import SITUATIONS, green

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


@pytest.mark.parametrize("situation", SITUATIONS, ids=lambda each: each.name)
def test_real_workers_raise_the_same_alarms(situation, admin_client, settings, monkeypatch, tmp_path):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": []}}
    shorten_thresholds(monkeypatch)
    differences = []

    def all_agree():
        """Return whether all show the situation. The workers go on meanwhile, so it may take a few tries."""
        try:
            kinds = [each.kind for each in findings.find(monitoring.read())]
            assert kinds == situation.problems + situation.warnings
            verdict.assert_people_are_told(situation, admin_client)
            verdict.assert_the_doctor_agrees(situation)
            verdict.assert_alerts_fire(situation, tmp_path / "case.yml")
        except AssertionError as difference:
            differences[:] = [difference]
            return False
        return True

    with Site(situation, settings, tmp_path) as site:
        getattr(live, situation.name)(site)
        try:
            site.watch(all_agree, "all agree")
        except AssertionError as error:
            raise error from next(iter(differences), None)


@pytest.mark.parametrize("caps", [{}, {"imports": 8}], ids=["advised", "followed"])
def test_the_advice_for_a_mail_behind_imports_lets_it_start(caps, settings, tmp_path):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": []}}
    with Site(green("imports"), settings, tmp_path) as site:
        site.configure(QUEUE_CAPS=caps)
        site.start_worker()
        site.enqueue(["acme"], 30, options={"queue_name": "imports"}, seconds=600)
        site.watch_runs(caps.get("imports", 17), claim_token__isnull=False)
        site.enqueue(["acme"], options={"priority": 100})
        mail = Run.objects.get(priority=100).run_id

        if caps:
            site.watch_runs(1, status="completed")
        else:
            site.watch(lambda: "QUEUE_CAPS, such as 8." in runs.explain(mail).advice, "a cap is advised")
