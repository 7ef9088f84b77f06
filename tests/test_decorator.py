"""`tenantfair.task` makes a Django task with a tenant and options, and mistakes name their remedy."""

import pickle
import subprocess
import sys
from datetime import date
from uuid import uuid4

import pytest
from django.contrib.auth.models import Group

from tenantfair import InvalidTask, RunContext, runs, task
from tenantfair.backend import TenantTask
from tenantfair.compat import Task, signals
from tenantfair.core.task_options import OPTION_NAMES
from tenantfair.exceptions import InvalidPayload, InvalidRun
from tenantfair.tenant_task import TaskKeywords
from tenantfair.testing import drain


@task(takes_context=True, retry_limit=7, priority=3)
async def whose(context: RunContext, number: int) -> str:
    return f"{context.tenant_id} {number}"


@task
def double(number: int) -> int:
    return 2 * number


@pytest.mark.django_db
def test_it_takes_djangos_keywords_and_the_options():
    result = whose.using(tenant="acme").enqueue(1)
    drain()

    run = runs.get(result.id)
    assert (run.result, run.retry_limit, run.priority) == ("acme 1", 7, 3)
    assert isinstance(whose, Task)
    assert TenantTask[[int], str].__origin__ is type(whose)


def test_every_option_is_typed():
    assert TaskKeywords.__annotations__.keys() == {
        *OPTION_NAMES,
        "priority",
        "queue_name",
        "backend",
        "tenant",
    }


def test_a_wrong_keyword_is_refused():
    with pytest.raises(TypeError, match="retries"):
        task(retries=1)(double.func)
    with pytest.raises(InvalidTask, match="retry_limit"):
        task(retry_limit=-1)(double.func)


def test_a_pickle_keeps_the_check_of_arguments_without_a_field_that_older_releases_lack():
    pickled = pickle.dumps(double.using(tenant="acme"))

    assert pickle.loads(pickled).checks_arguments
    assert b"checks_arguments" not in pickled


def test_it_works_with_another_backend(settings):
    settings.TASKS = {"default": {"BACKEND": f"{signals.__package__}.backends.immediate.ImmediateBackend"}}

    assert task(timeout=1)(double.func).using(tenant="acme").enqueue(2).return_value == 4


@pytest.mark.slow
@pytest.mark.parametrize("is_set", [True, False])
def test_it_needs_the_setting_but_not_the_apps(is_set):
    setting = 'TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}}'
    program = (
        f"from django.conf import settings; settings.configure({setting if is_set else ''})\n"
        "from tenantfair import task\n@task\ndef book(): ..."
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)

    assert done.returncode == (0 if is_set else 1), done.stderr
    assert is_set or done.stderr.endswith(f"Add to settings: {setting}\n")


@pytest.mark.parametrize("value", [Group(), uuid4(), {"on": [date(2026, 1, 1)]}])
def test_an_argument_that_is_not_json_is_told_what_to_pass(value):
    with pytest.raises(TypeError, match=r"Unsupported type.*double\(\).*pk.*str\(\).*isoformat"):
        double.using(tenant="acme").enqueue(value)
    with pytest.raises(InvalidPayload, match="a model's pk"):
        runs.enqueue(double, args=[value], tenant_id="acme")


def test_an_unlisted_queue_is_told_the_setting():
    remedy = r"TASKS\['default'\]\['QUEUES'\] = \['default',.* 'post'\]"
    with pytest.raises(InvalidTask, match=remedy):
        task(queue_name="post")(double.func)
    with pytest.raises(InvalidRun, match=remedy):
        runs.enqueue(double, args=[1], tenant_id="acme", queue_name="post")


@pytest.mark.parametrize(
    ("name", "message"),
    [
        *((name, r"double\.enqueue\(") for name in ("delay", "send", "defer")),
        *((name, r"double\.using\(.*\)\.enqueue\(") for name in ("apply_async", "schedule")),
        ("other", "attribute 'other'$"),
    ],
)
def test_the_methods_of_other_queues_are_missing_and_name_their_counterparts(name, message):
    assert not hasattr(double, name)
    with pytest.raises(AttributeError, match=message):
        getattr(double, name)
