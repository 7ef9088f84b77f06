"""What people pass to an enqueue: primary keys as tenants, and mistakes that are refused with a remedy."""

from __future__ import annotations

import sys
from enum import IntEnum
from types import FunctionType
from uuid import UUID

import pytest
from django.contrib.auth.models import User
from django.db import connection
from django.test.utils import CaptureQueriesContext

from tenantfair import policy, runs
from tenantfair.backend import for_tenant
from tenantfair.compat import InvalidTask, task
from tenantfair.exceptions import ConfigurationError, InvalidPayload, InvalidTenant
from tenantfair.middleware import TenantMiddleware
from tenantfair.models import Run
from tenantfair.tenants import current_tenant, tenant, validate_tenant
from tests.support import tasks

pytestmark = pytest.mark.django_db

TEXT = "0b5e1c1e-7d3a-4a51-9c57-2f0d8a6b4e10"
KEYS = [(42, "42"), (0, "0"), (-1, "-1"), (IntEnum("Plan", "ONE").ONE, "1"), (UUID(TEXT.upper()), TEXT)]


def of_request(request):
    return request


def behind_middleware(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "TENANT_FROM_REQUEST": f"{__name__}.of_request"}
    return TenantMiddleware(lambda request: current_tenant())


@pytest.mark.parametrize(("key", "text"), KEYS)
class TestPrimaryKeys:
    def test_every_way_to_enqueue_takes_one_as_its_text(self, key, text, settings):
        for_tenant(tasks.add, key).enqueue(1)
        for_tenant(tasks.add, "other").using(tenant=key).enqueue(1)
        with tenant(key):
            tasks.add.enqueue(1)
        runs.enqueue(tasks.add, args=[1], tenant_id=key)
        runs.enqueue_many([runs.NewRun(task=tasks.add, args=[1], tenant_id=key)])
        settings.TASKS = {"default": {**settings.TASKS["default"], "OPTIONS": {"tenant": lambda: key}}}
        tasks.add.enqueue(1)

        assert list(Run.objects.values_list("tenant_id", flat=True)) == [text] * 6

    def test_the_middleware_does(self, key, text, settings):
        assert behind_middleware(settings)(key) == text

    def test_the_policy_does(self, key, text):
        policy.synchronize()

        assert policy.put_override(key, 3).scope_key == text
        assert policy.inspect(key).cap == policy.inspect_many([key])[text].cap == 3
        assert policy.reset_override(key).scope_key == text


@pytest.mark.parametrize("key", [True, False, 1.0, 10**300, 10**5000], ids=range(5))
def test_other_numbers_are_refused(key):
    with pytest.raises(InvalidTenant):
        validate_tenant(key)


@pytest.mark.parametrize(("key", "remedy"), [(User(), "its pk"), ("", "TENANTLESS"), (None, "TENANTLESS")])
def test_a_refused_key_names_the_remedy(key, remedy):
    with pytest.raises(InvalidTask, match=remedy):
        for_tenant(tasks.add, key)


@pytest.mark.parametrize("key", [User(), True])
def test_a_wrong_type_from_the_request_is_not_the_clients_error(key, settings):
    with pytest.raises(ConfigurationError, match="TENANT_FROM_REQUEST"):
        behind_middleware(settings)(key)


def test_a_combining_mark_that_only_the_server_may_know_leaves_the_transaction_usable():
    with pytest.raises(InvalidTenant):
        runs.enqueue(tasks.add, args=[1], tenant_id="a\u0897\u0323")

    assert not Run.objects.exists()


def test_a_plain_function_is_refused():
    with pytest.raises(InvalidTask, match="@task"):
        for_tenant(of_request, "acme")


@pytest.mark.parametrize("module", ["__main__", "django.core.management.commands.shell"])
def test_a_task_of_a_script_or_the_shell_is_refused(module, monkeypatch):
    function = FunctionType(of_request.__code__, {"__name__": module})
    defined = task(function)
    monkeypatch.setattr(sys.modules["__main__"], "of_request", defined, raising=False)

    with pytest.raises(InvalidTask, match=r"tasks\.py"):
        for_tenant(defined, "acme").enqueue(1)


@pytest.mark.parametrize(
    ("name", "args", "kwargs"),
    [("add", [], {}), ("add", [1, 2, 3], {}), ("add", [1], {"rihgt": 2}), ("attempt_number", [1], {})],
)
def test_arguments_that_do_not_fit_are_refused(name, args, kwargs):
    with pytest.raises(TypeError, match=rf"{name}\(\)"):
        for_tenant(getattr(tasks, name), "acme").enqueue(*args, **kwargs)

    assert not Run.objects.exists()


@pytest.mark.slow
def test_arguments_far_past_the_limit_are_refused_before_they_are_copied():
    shared = [0]
    for _ in range(12):
        shared = [shared] * 10

    for value in (range(10**12), shared, {"nested": [range(10**12)]}):
        with pytest.raises(InvalidPayload, match="more than"):
            for_tenant(tasks.echo, "acme").enqueue(value=value)


def test_the_statement_begins_with_a_word_that_tracing_can_name_its_span_after():
    with CaptureQueriesContext(connection) as queries:
        for_tenant(tasks.add, "acme").enqueue(1)

    assert queries[0]["sql"].split()[0].isalpha()


@pytest.mark.parametrize("keyword", ["tenant", "tenant_id", "priority", "queue_name", "run_after"])
def test_a_keyword_of_using_in_an_enqueue_is_named(keyword):
    with pytest.raises(TypeError, match=rf"pair\.using\({keyword}=\.\.\.\)\.enqueue"):
        tasks.pair.enqueue(1, 2, **{keyword: "a"})


@task
def invite(tenant, address): ...


def test_a_tasks_own_parameter_named_tenant_gets_no_such_hint():
    with pytest.raises(TypeError, match=r"'address'$"):
        invite.enqueue(tenant="a")
