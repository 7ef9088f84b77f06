"""A run that was queued under another TENANT_MODE can still enqueue."""

import pytest

from tenantfair import runs
from tenantfair.backend import for_tenant
from tenantfair.compat import InvalidTask, task
from tenantfair.models import Run
from tenantfair.runs import NewRun
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

WAYS = {
    "task": lambda _: echo.enqueue(),
    "bound task": lambda context: for_tenant(echo, context.tenant_id or runs.TENANTLESS).enqueue(),
    "run": lambda context: runs.enqueue(echo, tenant_id=context.tenant_id),
    "many": lambda context: runs.enqueue_many([NewRun(task=echo, tenant_id=context.tenant_id)]),
    "batch": lambda context: runs.enqueue_batch([NewRun(task=echo)], tenant_id=context.tenant_id),
}
CHANGES = pytest.mark.parametrize(
    ("before", "tenant_id", "after"), [("single", None, "required"), ("required", "acme", "single")]
)


@task(takes_context=True)
def parent(context, way):
    WAYS[way](context)


@task(takes_context=True)
def add_member(context):
    runs.enqueue_many([NewRun(task=echo, tenant_id=context.tenant_id)], batch_id=context.batch_id)


@task
def enqueue_for_globex(tenant_id):
    with tenant("globex"):
        runs.enqueue(echo, tenant_id=tenant_id)


def set_mode(settings, mode):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "TENANT_MODE": mode}


def stored():
    return list(Run.objects.order_by("pk").values_list("tenant_id", "status"))


@CHANGES
@pytest.mark.parametrize("way", WAYS)
def test_the_child_has_no_tenant(settings, before, tenant_id, after, way):
    set_mode(settings, before)
    runs.enqueue(parent, args=[way], tenant_id=tenant_id)
    set_mode(settings, after)
    drain()

    assert stored() == [(tenant_id, "completed"), (None, "completed")]


@CHANGES
def test_an_added_member_has_the_tenant_of_its_batch(settings, before, tenant_id, after):
    set_mode(settings, before)
    runs.enqueue_batch([NewRun(task=add_member)], then=[NewRun(task=echo)], tenant_id=tenant_id)
    set_mode(settings, after)
    drain()

    assert stored() == [(tenant_id, "completed")] * 3


def test_a_task_without_a_tenant_enqueues_for_the_one_that_it_makes_current():
    runs.enqueue(enqueue_for_globex, args=[None], tenant_id=runs.TENANTLESS)
    drain()

    assert stored() == [(None, "completed"), ("globex", "completed")]


def test_work_that_is_meant_for_another_tenant_is_still_refused(settings):
    runs.enqueue(enqueue_for_globex, args=["globex"], tenant_id="acme")
    set_mode(settings, "single")
    drain()

    assert Run.objects.get().errors[-1]["exception_class_path"].endswith("InvalidTenant")


def test_the_caller_of_drain_still_needs_a_tenant():
    runs.enqueue(echo, tenant_id=runs.TENANTLESS)
    drain()

    with pytest.raises(InvalidTask):
        echo.enqueue()
