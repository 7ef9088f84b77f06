"""A task's options are checked when it is defined, stay with its copies, and decide its retries."""

from __future__ import annotations

import copy
import inspect
import pickle
from datetime import timedelta

import pytest

from tenantfair import runs
from tenantfair.backend import for_tenant, task_options
from tenantfair.compat import InvalidTask, task
from tenantfair.core.task_options import TaskOptions, options_of
from tenantfair.exceptions import DoNotRetry, InvalidRun
from tenantfair.testing import drain
from tests.support.tasks import add

ERRORS = {
    "named": ConnectionError,
    "subclass": BrokenPipeError,
    "other": KeyError,
    "final": DoNotRetry,
    "named group": lambda: ExceptionGroup("", [ConnectionError()]),
    "mixed group": lambda: ExceptionGroup("", [ConnectionError(), KeyError()]),
    "final group": lambda: ExceptionGroup("", [DoNotRetry()]),
}


@task_options(
    retry_limit=2,
    retry_on=ConnectionError,
    retry_backoff=60,
    timeout=timedelta(minutes=1),
    unique_key=lambda name: name,
)
@task
def picky(name):
    raise ERRORS[name]()


@task
def plain(name):
    raise ERRORS[name]()


@task_options(retry_backoff=lambda failures: {1: timedelta(days=1), 2: "soon"}[failures])
@task
def own_backoff():
    raise ValueError


@pytest.mark.parametrize(
    "copied",
    [
        lambda task: for_tenant(task, "acme"),
        lambda task: task.using(priority=1),
        lambda task: for_tenant(task, "acme").using(tenant="globex", run_after=timedelta(1)),
        lambda task: pickle.loads(pickle.dumps(task)),
        lambda task: pickle.loads(pickle.dumps(for_tenant(task, "acme"))),
        copy.deepcopy,
    ],
)
def test_options_stay_with_every_copy(copied):
    assert options_of(copied(picky)) == TaskOptions(
        retry_limit=2, retry_on=(ConnectionError,), retry_backoff=60, timeout=60, unique_key=picky.unique_key
    )


def test_a_pickle_keeps_what_differs_from_the_definition():
    changed = for_tenant(task_options(retry_limit=7)(picky.using(priority=4)), "acme")
    loaded = pickle.loads(pickle.dumps(changed))
    assert (loaded.tenant, loaded.priority, loaded.retry_limit, loaded.options.timeout) == ("acme", 4, 7, 60)


def test_the_pickle_of_a_copy_has_no_field_that_the_last_release_lacks():
    assert b"options_revision" not in pickle.dumps(task_options(retry_limit=7)(picky))


def test_a_task_that_is_not_at_its_path_cannot_be_pickled():
    with pytest.raises(ValueError, match="no Task at"):
        pickle.dumps(task(test_the_decorator_below_task_is_refused))


@pytest.mark.skipif(
    "kwargs" not in inspect.signature(task).parameters, reason="@task takes no other keywords"
)
def test_task_takes_the_same_keywords():
    assert options_of(task(retry_limit=1, timeout=5)(plain.func)) == TaskOptions(retry_limit=1, timeout=5)
    with pytest.raises(InvalidTask, match="timeout"):
        task(timeout="5M")(plain.func)


def test_the_decorator_works_with_any_backend(settings):
    framework = task.__module__.removesuffix(".base")
    settings.TASKS = {"default": {"BACKEND": f"{framework}.backends.immediate.ImmediateBackend"}}
    assert task_options(timeout=5)(task(add.func)).enqueue(1, 2).return_value == 3


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("retry_limit", value) for value in (-1, 32_768, True, "3", 1.0)),
        *(("retry_on", value) for value in ("OSError", OSError(), (OSError, int))),
        *(("retry_backoff", value) for value in (True, -1, "soon", float("inf"), lambda: 1)),
        *(("timeout", value) for value in (0, -1, float("nan"), "0s", True, timedelta(0), 10**400)),
        ("unique_key", "invoice"),
    ],
)
def test_a_bad_option_is_refused_at_the_definition(name, value):
    with pytest.raises(InvalidTask, match=name):
        task_options(**{name: value})


def test_the_decorator_below_task_is_refused():
    with pytest.raises(InvalidTask, match="above @task"):
        task_options(timeout=5)(plain.func)


def test_the_backoff_doubles_up_to_an_hour_or_its_own_length():
    def waits(backoff):
        return [
            TaskOptions.of(retry_backoff=backoff).retry_delay(n).total_seconds() for n in (1, 2, 3, 32_767)
        ]

    assert waits(1000) == [1000, 2000, 3600, 3600]
    assert waits(7200) == [7200] * 4
    assert waits(0) == [0] * 4


@pytest.mark.django_db
class TestRuns:
    def test_the_retry_limit_is_the_calls_then_the_tasks_then_the_backends(self, settings):
        settings.TASKS = {"default": {**settings.TASKS["default"], "OPTIONS": {"retry_limit": 9}}}
        ids = [
            runs.enqueue(picky, args=["a"], tenant_id="acme", retry_limit=0),
            runs.enqueue(picky, args=["b"], tenant_id="acme"),
            for_tenant(picky, "acme").enqueue("c").id,
            for_tenant(plain, "acme").enqueue("d").id,
        ]
        assert [runs.get(run_id).retry_limit for run_id in ids] == [0, 2, 2, 9]

    @pytest.mark.parametrize(
        ("task", "name", "attempts"),
        [
            *((picky, name, 3) for name in ("named", "subclass", "named group")),
            *((picky, name, 1) for name in ("other", "mixed group", "final")),
            (plain, "other", 4),
            (plain, "final", 1),
            (plain, "final group", 1),
        ],
    )
    def test_only_the_named_exceptions_are_retried(self, task, name, attempts, caplog):
        run_id = runs.enqueue(task, args=[name], tenant_id="acme")

        drain(now=timedelta(days=1))

        run = runs.get(run_id)
        assert (run.state, run.failures, len(run.errors)) == ("failed", attempts, attempts)
        assert [getattr(record, "event", None) for record in caplog.records].count("run_failed") == 1

    def test_a_backoff_function_decides_and_its_failure_costs_no_retry(self, caplog):
        runs.enqueue(own_backoff, tenant_id="acme")

        outcomes = drain(now=timedelta(days=2))

        assert [outcome.delay for outcome in outcomes] == [timedelta(days=1), None, None, None]
        assert caplog.text.count("retry_backoff failed") == 2

    def test_arguments_that_do_not_fit_are_refused(self):
        with pytest.raises(TypeError, match="own_backoff"):
            for_tenant(own_backoff, "acme").enqueue(1)
        with pytest.raises(InvalidRun, match="own_backoff"):
            runs.enqueue(own_backoff, kwargs={"extra": 1}, tenant_id="acme")
        assert drain() == []
