"""While a tenant is current, `get_result()` finds only its runs. A result can always refresh itself."""

import pickle

import pytest
from asgiref.sync import async_to_sync

from tenantfair import runs
from tenantfair.compat import TaskResultDoesNotExist, task_backends
from tenantfair.exceptions import InvalidTenant
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db

GETTERS = {
    "task": lambda: echo.get_result,
    "async task": lambda: async_to_sync(echo.aget_result),
    "backend": lambda: task_backends["default"].get_result,
    "async backend": lambda: async_to_sync(task_backends["default"].aget_result),
}


@pytest.fixture(autouse=True, params=["backend.TenantFairBackend", "immediate.ImmediateBackend"])
def backend(request, settings):
    settings.TASKS = {"default": settings.TASKS["default"] | {"BACKEND": f"tenantfair.{request.param}"}}


@pytest.mark.parametrize("getter", GETTERS)
def test_another_tenants_id_is_unknown_unless_the_call_names_its_owner(getter):
    get, result_id = GETTERS[getter](), echo.using(tenant="acme").enqueue(1).id

    assert get(result_id).args == [1]
    with tenant("acme"):
        assert get(result_id).args == [1]
        with pytest.raises(TaskResultDoesNotExist):
            get(result_id, tenant_id="globex")
    with tenant("globex"):
        with pytest.raises(TaskResultDoesNotExist):
            get(result_id)
        assert [get(result_id, tenant_id=each).args for each in ("acme", runs.ALL_TENANTS)] == [[1], [1]]
        with pytest.raises(InvalidTenant):
            get(result_id, tenant_id=None)


def test_a_task_that_is_bound_to_a_tenant_names_it():
    result_id = echo.using(tenant="acme").enqueue(1).id

    with tenant("globex"):
        assert echo.using(tenant="acme").get_result(result_id).args == [1]
    with pytest.raises(TaskResultDoesNotExist):
        echo.using(tenant="globex").get_result(result_id)


@pytest.mark.parametrize("owner", ["acme", runs.TENANTLESS])
@pytest.mark.parametrize("is_async", [False, True])
def test_a_result_refreshes_itself_under_any_tenant(owner, is_async):
    enqueued = echo.using(tenant=owner).enqueue(1)
    held = [enqueued, echo.get_result(enqueued.id), pickle.loads(pickle.dumps(enqueued))]
    drain()

    with tenant("globex"):
        for result in held:
            (async_to_sync(result.arefresh) if is_async else result.refresh)()
        with pytest.raises(TaskResultDoesNotExist):
            echo.get_result(enqueued.id)

    assert [result.status for result in held] == ["SUCCESSFUL"] * 3
