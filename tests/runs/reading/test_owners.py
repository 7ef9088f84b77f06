"""With `tenant_id`, a function treats another tenant's run or batch as unknown."""

import inspect
import threading
from contextlib import nullcontext

import pytest
from asgiref.sync import async_to_sync
from django.db import DataError, connection, transaction

from tenantfair import runs
from tenantfair.compat import signals
from tenantfair.exceptions import BatchNotFound, InvalidRun, InvalidTenant, RunNotFound
from tenantfair.models import Batch, Run
from tenantfair.tenants import tenant
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db

PARAMETERS = {
    name: list(inspect.signature(function).parameters)
    for name in runs.__all__
    if inspect.isfunction(function := getattr(runs, name))
}
BY_ID = [name for name, parameters in PARAMETERS.items() if parameters[0] in ("id", "run_id", "batch_id")]


@pytest.fixture(params=BY_ID)
def name(request):
    return request.param


def call(name, **arguments):
    function, row = getattr(runs, name), Run.objects.get()
    function = async_to_sync(function) if inspect.iscoroutinefunction(function) else function
    arguments |= {each: 1 for each in ("payload", "timeout") if each in PARAMETERS[name]}
    return function(row.batch_id if "batch" in name else row.run_id, **arguments)


def stored():
    return [*Run.objects.values(), *Batch.objects.values()]


def test_every_function_that_takes_an_id_also_takes_a_tenant():
    by_id = {name for name, parameters in PARAMETERS.items() if {"id", "run_id", "batch_id"} & {*parameters}}

    assert {*BY_ID, "enqueue_many"} <= by_id
    assert [name for name in by_id if "tenant_id" not in PARAMETERS[name]] == []


def test_only_its_owner_adds_runs_to_a_batch_or_learns_that_it_is_closed():
    def add(tenant_id):
        return runs.enqueue_many([runs.NewRun(task=echo, args=[2])], batch_id=batch_id, tenant_id=tenant_id)

    batch_id = runs.enqueue_batch([runs.NewRun(task=echo, args=[1])], tenant_id="acme")
    assert runs.get(*add("acme")).batch_id == batch_id

    for _ in ("open", "cancelled"):
        before = stored()
        for other, error in (
            ("globex", BatchNotFound),
            (runs.TENANTLESS, BatchNotFound),
            (None, InvalidTenant),
        ):
            with pytest.raises(error):
                add(other)
        assert stored() == before
        runs.cancel_batch(batch_id)


@pytest.mark.parametrize("owner", ["globex", runs.TENANTLESS])
@pytest.mark.parametrize("is_by_option", [False, True])
def test_the_current_tenant_adds_runs_to_anothers_batch_only_by_naming_it(settings, owner, is_by_option):
    new = [runs.NewRun(task=echo, args=[1])]
    own, other = (runs.enqueue_batch(new, tenant_id=each) for each in ("acme", owner))
    runs.enqueue_many(new, batch_id=other)
    if is_by_option:
        settings.TASKS = {"default": settings.TASKS["default"] | {"OPTIONS": {"tenant": lambda: "acme"}}}

    with nullcontext() if is_by_option else tenant("acme"):
        with pytest.raises(BatchNotFound):
            runs.enqueue_many(new, batch_id=other)
        runs.enqueue_many(new, batch_id=own)
        runs.enqueue_many(new, batch_id=other, tenant_id=owner)

    assert [Run.objects.filter(batch_id=each).count() for each in (own, other)] == [2, 3]


def test_a_tenant_without_a_batch_is_refused_instead_of_ignored():
    with pytest.raises(InvalidRun, match="give each NewRun its tenant"):
        runs.enqueue_many([runs.NewRun(task=echo, args=[1], tenant_id="globex")], tenant_id="acme")

    assert stored() == []


def test_another_tenant_finds_nothing_and_none_is_no_tenant(name):
    runs.enqueue_batch([runs.NewRun(task=echo, args=[1], run_after="1h")], tenant_id="acme")
    before = stored()

    for other in ("globex", runs.TENANTLESS):
        with pytest.raises((RunNotFound, BatchNotFound)):
            call(name, tenant_id=other)
    with pytest.raises(InvalidTenant):
        call(name, tenant_id=None)

    assert stored() == before


@pytest.mark.parametrize("owner", ["acme", runs.TENANTLESS])
def test_while_a_tenant_is_current_it_finds_anothers_only_by_naming_it(name, owner):
    runs.enqueue_batch([runs.NewRun(task=echo, args=[1])], tenant_id=owner)
    if "timeout" in PARAMETERS[name]:
        runs.cancel(Run.objects.get().run_id)
    before = stored()

    with tenant("globex"):
        with pytest.raises(TypeError if name == "status" else (RunNotFound, BatchNotFound)):
            call(name)
        assert stored() == before
        for named in (owner, runs.ALL_TENANTS):
            with transaction.atomic():
                assert call(name, tenant_id=named) is not None
                transaction.set_rollback(True)


@pytest.mark.parametrize("alias", ["default", "fair"])
def test_the_projects_own_function_makes_a_tenant_current_unless_it_fails(settings, alias):
    def with_function(function):
        ours = {"BACKEND": "tenantfair.backend.TenantFairBackend", "OPTIONS": {"tenant": function}}
        settings.TASKS = {"default": {"BACKEND": f"{signals.__package__}.backends.dummy.DummyBackend"}}
        settings.TASKS |= {alias: ours}

    run_id = runs.enqueue(echo, args=[1], tenant_id="acme")

    with_function(lambda: "globex")
    with pytest.raises(RunNotFound):
        runs.get(run_id)
    with_function(lambda: threading.local().request)
    assert runs.get(run_id).tenant_id == "acme"
    with_function(lambda: connection.cursor().execute("SELECT 1 / 0"))
    with pytest.raises(DataError):
        runs.get(run_id)


@pytest.mark.parametrize("owner", [42, runs.TENANTLESS])
def test_the_owner_finds_it(name, owner):
    runs.enqueue_batch([runs.NewRun(task=echo, args=[1])], tenant_id=owner)

    if "timeout" in PARAMETERS[name]:
        runs.cancel(Run.objects.get().run_id)

    assert call(name, tenant_id=owner) is not None


@pytest.mark.parametrize("function", [runs.cancel, runs.get, runs.explain])
def test_another_tenant_does_not_learn_that_a_run_is_being_moved(function):
    run_id = echo.using(tenant="acme").enqueue(1).id
    Run.objects.update(moving_to="east", status="waiting", wake_at=None)

    with pytest.raises(RunNotFound):
        function(run_id, tenant_id="globex")
