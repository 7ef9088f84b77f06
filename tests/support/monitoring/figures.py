"""Many runs in few statements, and the figures in a form that is easy to compare."""

from datetime import timedelta

from django.db import connection
from django.utils import timezone

from tenantfair import monitoring
from tenantfair.models import Run
from tests.support.factories import RunFactory


def ago(seconds):
    return timezone.now() - timedelta(seconds=seconds)


def add_runs(tenants, number=1, state="queued", **columns):
    """Give a tenant, or each of a list of tenants, `number` runs, and count them as a commit would."""
    for_each = [tenants] if isinstance(tenants, str) else tenants
    Run.objects.bulk_create(
        RunFactory.build(tenant_id=tenant, **{state: True}, **columns)
        for tenant in for_each
        for _ in range(number)
    )
    with connection.cursor() as cursor:
        cursor.execute("SELECT tenantfair_fold()")


def waits_by_cause():
    """Return the tenant and the whole minutes of the longest wait for each cause."""
    return {
        cause: (wait.scope_key, wait.wait // timedelta(minutes=1))
        for cause, wait in monitoring.worst_waits().items()
    }
