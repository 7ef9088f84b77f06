"""The web role of the manual can use Celery, with the right to update runs."""

import pytest
from celery import chord, group

from tenantfair import runs
from tenantfair.contrib.celery import revoking
from tenantfair.models import Run
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tests.contrib.celery.stored import app, echo, stored_project, total  # noqa: F401
from tests.moving.test_roles import acting_as


@pytest.fixture(autouse=True)
def two_databases(east, settings, celery_project):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "CELERY": celery_project}


def test_it_sends_and_reads_without_that_right():
    with acting_as("shop_web"):
        assert chord([echo.s(1)], total.s())().state == "PENDING"


def test_it_revokes_saves_forgets_and_uses_an_id_again():
    used = echo.delay()
    drain()
    with acting_as("shop_web", "-- for bulk actions"):
        used.forget()
        echo.apply_async(task_id=used.id).revoke()
        group(echo.s())().save()
        assert used.state == "REVOKED"


def test_it_revokes_a_task_whose_transaction_commits_meanwhile():
    with tenant("east"):
        result = echo.delay()
    with acting_as("shop_web", "-- for bulk actions"):
        revoking._revoke_unsent(result.id, False, None)
    assert not Run.objects.filter(run_id=result.id).exists()
    assert runs.get(result.id, tenant_id="east").state == "cancelled"
