"""A worker logs one line for each attempt that ends, and its tracebacks start in the task."""

import logging
import re
import time
from datetime import timedelta

import pytest

from tenantfair import runs
from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.execution import execute
from tenantfair.models import Run
from tenantfair.runs.attempts.finishing import write
from tenantfair.runs.notifying.log_facts import end_line
from tests.install.project import postgresql, run
from tests.support import tasks
from tests.support.factories import claimed_lease
from tests.support.worker_parts import run_until_idle

pytestmark = pytest.mark.django_db(transaction=True)

TIME = r"[\d.]+ m?s"


@task_options(timeout=0.001)
@task
def late():
    time.sleep(0.002)
    raise ValueError("no")


def lines(caplog):
    return [record for record in caplog.records if hasattr(record, "run_id")]


@pytest.mark.parametrize(("shown", "suffix"), [(False, ""), (True, ', tenant "acme"')])
def test_each_run_that_ends_has_one_line_without_its_payloads(caplog, settings, shown, suffix):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "LOG_TENANTS": shown}
    caplog.set_level(logging.INFO, logger="tenantfair")
    good = runs.enqueue(tasks.echo, args=["secret"], tenant_id="acme")
    bad = runs.enqueue(tasks.fail, args=["secret"], tenant_id="acme", retry_limit=0)

    run_until_idle()

    completed, failed = sorted(lines(caplog), key=lambda record: record.levelno)
    assert re.fullmatch(
        rf"Run {good} of \S+\.echo completed after {TIME} \(attempt 1 of 4, waited {TIME}{suffix}\)",
        completed.getMessage(),
    )
    assert re.fullmatch(
        rf"Run {bad} of \S+\.fail failed permanently after {TIME}"
        rf" \(attempt 1 of 1, waited {TIME}{suffix}\)",
        failed.getMessage(),
    )
    assert (completed.event, completed.outcome, failed.event) == ("run_settled", "completed", "run_failed")
    assert all(record.duration_ms >= 0 <= record.waited_ms for record in (completed, failed))


def test_a_retry_names_its_task_its_attempt_and_the_wait_that_is_stored(caplog, monkeypatch):
    shares = iter([0.15, 0.9])
    monkeypatch.setattr("tenantfair.utils.jitter.source.random", lambda: next(shares))

    outcome = execute(claimed_lease(task_path=tasks.fail.module_path, args=[], failures=2, retry_limit=3))

    (record,) = lines(caplog)
    assert re.search(
        rf"tasks\.fail failed after {TIME} \(attempt 3 of 4, again in 17 s, ", record.getMessage()
    )
    assert write(outcome).delay == timedelta(seconds=17)


@pytest.mark.parametrize(
    ("seconds", "text"), [(0.0123, "12 ms"), (1.26, "1.3 s"), (90, "90 s"), (600, "10 min"), (9000, "2.5 h")]
)
def test_a_duration_has_the_unit_that_fits(seconds, text):
    message, *arguments = end_line(claimed_lease(), "completed", seconds)

    assert f" after {text} (" in message % tuple(arguments)


@pytest.mark.parametrize("event_loop", [False, True])
@pytest.mark.parametrize("failing", [tasks.fail, tasks.fail_async])
def test_a_traceback_starts_in_the_task(caplog, failing, event_loop):
    runs.enqueue(failing, tenant_id="acme", retry_limit=0)

    run_until_idle(event_loop=event_loop)

    (record,) = lines(caplog)
    for text in (Run.objects.get().errors[0]["traceback"], logging.Formatter().format(record)):
        assert re.findall(r'File ".*", line \d+, in (\w+)', text) == [failing.name]


def test_the_cause_of_a_timeout_starts_in_the_task_too():
    error = execute(claimed_lease(task_path=late.module_path, args=[])).error

    assert error["exception_class_path"] == "tenantfair.exceptions.TaskTimeout"
    assert re.findall(r'File ".*", line \d+, in (\w+)', error["traceback"]) == ["late", "_judge"]


CONSOLE = "'version': 1, 'handlers': {'out': {'class': 'logging.StreamHandler'}}"
ROOT_AT_INFO = f"LOGGING = {{{CONSOLE}, 'root': {{'handlers': ['out'], 'level': 'INFO'}}}}"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "verbosity", "expected"),
    [
        ("DEBUG = False", 1, 1),
        ("DEBUG = True", 1, 1),
        (f"DEBUG = True; {ROOT_AT_INFO}", 1, 1),
        (ROOT_AT_INFO, 0, 0),
        ("LOGGING = {'version': 1, 'loggers': {'tenantfair': {'level': 'WARNING'}}}", 1, 0),
    ],
)
def test_the_command_prints_the_line_once_unless_it_is_silenced(tmp_path, settings, verbosity, expected):
    run_id = runs.enqueue(tasks.echo, tenant_id="acme")
    code = f"call_command('tenantfair_worker', '--batch', verbosity={verbosity})"

    printed = run(tmp_path, f"DATABASES = {{'default': {postgresql()}}}\n{settings}", code)

    assert runs.get(run_id).state == "completed"
    assert printed.count(f"Run {run_id}") == expected
    assert not expected or printed.count(str(run_id)) == 1


@pytest.mark.slow
def test_the_second_verbosity_also_prints_each_start(tmp_path):
    run_id = runs.enqueue(tasks.echo, tenant_id="acme")
    code = "call_command('tenantfair_worker', '--batch', verbosity=2)"

    printed = run(tmp_path, f"DATABASES = {{'default': {postgresql()}}}", code)

    assert printed.count(f"Run {run_id} of tests.support.tasks.echo starts") == 1
