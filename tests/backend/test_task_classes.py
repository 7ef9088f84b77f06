"""A task of a project's own class stays one when it gets a tenant or options."""

import pickle
from dataclasses import dataclass, fields

import pytest

from tenantfair import runs
from tenantfair.backend import TenantTask, for_tenant, task_options
from tenantfair.compat import Task, task
from tenantfair.core.task_options import TaskOptions, options_of
from tenantfair.testing import drain


@dataclass(frozen=True, kw_only=True, slots=True)
class Labelled(Task):
    label: str = ""
    # The name of one of our options, with another meaning.
    timeout: str = "never"

    def call(self, *args, **kwargs):
        return f"{self.label}: {self.func(*args, **kwargs)}"


@dataclass(frozen=True, kw_only=True, eq=False)
class LabelledTenantTask(TenantTask):
    label: str = ""


def of_class(cls, **more):
    """Do what `@task(**more)` does on Django 6.1 for a backend whose `task_class` is `cls`."""
    return lambda function: cls(
        **{each.name: getattr(task(function), each.name) for each in fields(Task)}, **more
    )


@of_class(Labelled, label="mail", timeout="5m")
def plain():
    return "sent"


@task_options(retry_limit=7, retry_backoff=lambda failures: 1)
@of_class(Labelled, label="mail")
def with_options():
    return "sent"


@of_class(LabelledTenantTask, label="mail")
def derived():
    return "sent"


@pytest.mark.parametrize("defined", [plain, with_options, derived], ids=lambda each: each.name)
def test_every_copy_keeps_its_fields_and_options(defined):
    bound = for_tenant(defined, "acme")

    for copy in (
        bound,
        bound.using(priority=1),
        for_tenant(bound, "acme"),
        pickle.loads(pickle.dumps(bound)),
    ):
        assert isinstance(copy, type(defined))
        assert (copy.tenant, copy.label, copy.timeout) == ("acme", "mail", defined.timeout)
        assert options_of(copy) == options_of(defined)


def test_a_field_with_the_name_of_an_option_becomes_one_only_through_task_options():
    assert options_of(for_tenant(plain, "acme")) == TaskOptions()
    assert options_of(task_options(timeout=3)(plain)) == TaskOptions(timeout=3)


@pytest.mark.django_db
def test_it_is_enqueued_for_its_tenant_and_runs_with_its_own_methods():
    run = runs.get(for_tenant(with_options, "acme").enqueue().id)

    assert (run.tenant_id, run.retry_limit) == ("acme", 7)
    assert [outcome.result for outcome in drain()] == ["mail: sent"]


def test_using_leaves_a_name_of_the_projects_class_to_that_class():
    bound = for_tenant(plain, "acme")
    assert options_of(bound.using(retry_limit=1)) == TaskOptions(retry_limit=1)
    with pytest.raises(TypeError, match="timeout"):
        bound.using(timeout=3)
