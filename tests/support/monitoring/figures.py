"""Many runs in few statements, and the figures in a form that is easy to compare."""

from datetime import timedelta

from django.db import connection
from django.db.models.functions import Now
from django.utils import timezone

from tenantfair import monitoring
from tenantfair.models import Run, Survey
from tenantfair.monitoring import survey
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


def take_a_pass():
    """Take the steps of one pass of the survey without the rests, and return their number."""
    for steps in range(1, 50):
        Survey.objects.update(next_step_at=Now())
        survey.step("default")
        if not Survey.objects.get().current:
            return steps
    raise AssertionError("the pass does not end")


def were_due(numbers):
    """Store the survey's counts of due runs, one a minute up to a minute ago."""
    history = [(ago(60 * (len(numbers) - place)).timestamp(), due) for place, due in enumerate(numbers)]
    Survey.objects.update_or_create(defaults={"backlog": {"history": history}})
