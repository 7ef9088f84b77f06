"""The functions of `runs` choose the tenant and check the arguments as `Task.enqueue()` does."""

import pytest

from tenantfair import runs, task
from tenantfair.exceptions import InvalidRun, InvalidTenant
from tenantfair.models import Batch, Run
from tenantfair.runs import NewRun
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tests.support.tasks import add

pytestmark = pytest.mark.django_db

WAYS = {
    "one": lambda new: runs.enqueue(new.task, args=new.args, kwargs=new.kwargs),
    "many": lambda new: runs.enqueue_many([new, new]),
    "batch": lambda new: runs.enqueue_batch([new]),
    "stage": lambda new: runs.enqueue_batch([], then=[new]),
}
each_way = pytest.mark.parametrize("way", WAYS)


@task
def part(rows, task=None):
    return rows, task


@task
def split(way):
    WAYS[way](NewRun.of(part, [1], task="a keyword"))


def tenants():
    return set(Run.objects.values_list("tenant_id", flat=True))


def answer_with(settings, key):
    settings.TASKS = {"default": {**settings.TASKS["default"], "OPTIONS": {"tenant": lambda: key}}}


@each_way
@pytest.mark.parametrize(("named", "expected"), [(None, "acme"), (7, "7"), (runs.TENANTLESS, None)])
def test_the_current_tenant_is_used_unless_one_is_named(way, named, expected):
    with tenant("acme"):
        WAYS[way](NewRun.of(part.using(tenant=named), []))

    assert tenants() == {expected}


@each_way
def test_a_task_passes_its_tenant_on(way):
    split.using(tenant="acme").enqueue(way)

    assert drain()[-1].result == [[1], "a keyword"]
    assert tenants() == {"acme"}


@each_way
def test_the_backend_is_asked_last(way, settings):
    answer_with(settings, "")
    with pytest.raises(InvalidTenant, match=r"using\(tenant="):
        WAYS[way](NewRun.of(part, []))
    answer_with(settings, "globex")
    WAYS[way](NewRun.of(part, []))

    assert tenants() == {"globex"}


def test_an_empty_batch_has_the_tenant_that_a_member_would_have(settings):
    answer_with(settings, "globex")

    assert runs.get_batch(runs.enqueue_batch([])).tenant_id == "globex"


def test_members_belong_to_their_batch_whoever_is_current():
    with tenant("globex"):
        batch_id = runs.enqueue_batch([NewRun.of(part.using(tenant="acme"), []), NewRun.of(part, [])])
        runs.enqueue_many([NewRun.of(part, [])], batch_id=batch_id, tenant_id="acme")

    assert tenants() == {"acme"}


@each_way
def test_a_project_without_tenants_ignores_the_current_one(way, settings):
    settings.TENANTFAIR = {"TENANT_MODE": "single"}
    with tenant("acme"):
        WAYS[way](NewRun.of(part, []))

    assert tenants() == {None}


@pytest.mark.parametrize("wrong", [NewRun(task=part, args=[1, 2, 3]), NewRun.of(part, [], typo=1)])
def test_arguments_that_do_not_fit_are_refused_wherever_they_stand(wrong):
    right = NewRun.of(part, [])
    for enqueue in (
        WAYS["one"],
        lambda new: runs.enqueue_many([right, new]),
        lambda new: runs.enqueue_batch([right, new]),
        lambda new: runs.enqueue_batch([right], then=[new]),
        lambda new: runs.enqueue_batch([right], on_failure=new),
    ):
        with tenant("acme"), pytest.raises(InvalidRun, match=r"do not fit the task: part\(\)"):
            enqueue(wrong)

    assert (Run.objects.count(), Batch.objects.count()) == (0, 0)


def test_a_plain_django_task_is_enqueued_for_newer_code_with_one_warning(caplog):
    runs.enqueue_many([NewRun.of(add.using(tenant="acme"), 1, newer="secret")] * 3)

    assert Run.objects.count() == 3
    assert [record.event for record in caplog.records] == ["arguments_unfit"]
    assert "secret" not in caplog.text
