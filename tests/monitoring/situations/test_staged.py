"""Each situation of the table on staged rows, with the default thresholds."""

import shutil
from contextlib import nullcontext

import pytest

from tests.contrib.celery.conftest import celery_project  # noqa: F401 - a fixture
from tests.monitoring.situations import staged, verdict
from tests.monitoring.situations.table import DAY, SITUATIONS, STAGED_ONLY
from tests.support.factories import policy_in_force, worker_status
from tests.support.monitoring.figures import ago

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


@pytest.mark.parametrize("situation", SITUATIONS + STAGED_ONLY, ids=lambda each: each.name)
def test_the_banner_the_health_check_the_doctor_and_the_alerts_agree(situation, admin_client, tmp_path):
    policy_in_force(max_active=100)
    worker_status(threads=10, seen_at=ago(-DAY))

    with getattr(staged, situation.name)() or nullcontext():
        verdict.assert_people_are_told(situation, admin_client)
        verdict.assert_the_doctor_agrees(situation)
        verdict.assert_stricter_is_never_better(situation)
        if shutil.which("promtool") is None:
            pytest.skip("the alert rules need promtool; the banner and the health check have passed")
        verdict.assert_alerts_fire(situation, tmp_path / "case.yml")
