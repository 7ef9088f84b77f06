"""`tenantfair_health` answers by exit code, in bounded time, and names no tenant unless asked."""

import json
import socket
from collections import Counter
from datetime import timedelta
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.db import connection

from tenantfair import policy
from tenantfair.models import PeriodicTask, Run
from tenantfair.monitoring import Thresholds, activity, problems
from tenantfair.periodic import fire_due
from tests.support.db.rows import connect
from tests.support.factories import policy_in_force
from tests.support.monitoring.figures import add_runs, ago
from tests.support.monitoring.worker_rows import report_worker
from tests.support.worker_parts import until

pytestmark = pytest.mark.django_db


def health(*arguments, **options):
    """Return the exit code, the output and the error."""
    out = StringIO()
    try:
        call_command("tenantfair_health", *arguments, stdout=out, **options)
    except CommandError as error:
        return error.returncode, out.getvalue(), str(error)
    return 0, out.getvalue(), ""


@pytest.fixture
def stalled():
    policy_in_force()
    add_runs("acme\u200b", 3, wake_at=ago(600))


def test_a_healthy_domain_exits_0():
    report_worker()

    code, out, _ = health()

    assert (code, out.splitlines()[0]) == (0, "healthy")
    assert ["live_workers", "1"] in [line.split() for line in out.splitlines()]


def test_problems_exit_1_and_are_named(stalled):
    code, out, error = health()

    assert (code, error) == (1, "unhealthy: no_worker, stalled")
    assert out.startswith("no_worker: No worker is alive. Due runs: 3.\nstalled: ")


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["--max-stall=1h"], ""),
        (["--max-stall=OFF"], ""),
        (["--max-stall=off", "--max-wait=5 minutes"], "unhealthy: long_wait"),
        (["--max-stall=off", "--max-due=2"], "unhealthy: backlog"),
        (["--max-stall=off", "--max-due=3"], ""),
    ],
)
def test_each_threshold_is_an_option(stalled, arguments, error):
    assert health("--min-workers=0", *arguments)[2] == error


def test_call_command_takes_seconds(stalled):
    assert health(min_workers=0, max_stall=3600)[0] == 0


@pytest.mark.parametrize("argument", ["--max-wait=6M", "--max-due=-1", "--min-workers=x", "--timeout=0"])
def test_a_wrong_threshold_is_refused(argument):
    assert f"argument {argument.partition('=')[0]}" in health(argument)[2]


@pytest.mark.parametrize("output", ["table", "json"])
def test_tenants_are_named_only_on_request_and_as_text(stalled, output):
    assert "acme" not in "".join(health(f"--format={output}")[1:])
    assert "acme\\u200b" in health(f"--format={output}", "--show-tenants")[1]


def test_json_has_the_numbers(stalled):
    document = json.loads(health("--format=json")[1])

    assert (document["healthy"], document["all_tenants_measured"]) == (False, True)
    assert [(each["kind"], each["threshold"]) for each in document["problems"]] == [
        ("no_worker", 1),
        ("stalled", 60),
    ]
    assert document["totals"]["due"] == {"value": 3, "kind": "exact"}
    assert [(each["cause"], each["seconds"] // 60) for each in document["waits"]] == [("no_worker", 10)]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ([], "unhealthy: runs_poisoned, retry_loop"),
        (["--only=no_worker,stalled"], ""),
        (["--only=no_worker", "--only", "stalled, retry_loop"], "unhealthy: retry_loop"),
        (["--ignore=retry_loop"], "unhealthy: runs_poisoned"),
    ],
)
def test_a_probe_can_leave_out_the_problems_of_tasks(arguments, error):
    report_worker()
    add_runs("acme", 1, "poisoned")
    add_runs(["acme", "globex"], 5, "scheduled", failures=9)

    code, out, said = health(*arguments)

    assert (code, said, "acme" in out) == (int(bool(error)), error, False)
    assert health(only="retry_loop")[0] == health(only=["retry_loop"])[0] == 1
    assert "'retries' is not one of" in health("--only=retries")[2]


def test_a_warning_is_printed_and_is_healthy():
    policy_in_force()
    report_worker()
    policy.pause("acme")

    code, out, _ = health()

    assert (code, "acme" in out) == (0, False)
    assert out.startswith("healthy\nwarning: tenants_paused: Paused tenants: 1 for ")
    assert json.loads(health("--format=json", "--show-tenants")[1])["warnings"][0]["scope_key"] == "acme"


def test_the_callers_session_keeps_its_timeout():
    health()

    with connection.cursor() as cursor:
        cursor.execute("SHOW statement_timeout")
        assert cursor.fetchone() == ("0",)


@pytest.mark.django_db(transaction=True)
def test_a_locked_table_ends_the_check_and_leaves_no_statement_waiting():
    waiting = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
    connection.close()
    with connect() as holder, connect() as watcher, holder.transaction():
        holder.execute("LOCK tenantfair_run")

        code, out, error = health("--timeout=0.3")

        until(lambda: not watcher.execute(waiting).rowcount, "the server gives up too")
    assert (code, out) == (1, "")
    assert error.startswith("cannot use the database: ")


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_a_server_that_never_answers_ends_the_check(monkeypatch):
    connection.close()
    with socket.create_server(("127.0.0.1", 0)) as silent, monkeypatch.context() as patched:
        patched.setitem(connection.settings_dict, "HOST", "127.0.0.1")
        patched.setitem(connection.settings_dict, "PORT", silent.getsockname()[1])

        code, _, error = health("--timeout=1s")

    assert (code, "timeout" in error) == (1, True)


def fail_twenty_runs():
    add_runs(["acme"], 20, "failed", finished_at=ago(1))
    activity.record(activity.Tally(failures=Counter({("shop.mail", "OSError"): 20})), age=timedelta())


def fail_a_schedule(task):
    PeriodicTask.objects.create(
        tenant="acme",
        name="daily",
        task=task,
        args=[1],
        every=86_400,
        open_from=ago(200_000),
        check_at=ago(1),
    )
    fire_due(using="default")
    Run.objects.update(status="failed", wake_at=None, finished_at=ago(0))


TROUBLE = {
    "runs_failing": fail_twenty_runs,
    "failures_rising": fail_twenty_runs,
    "retry_loop": lambda: add_runs(["acme"], 1, "scheduled", failures=9),
    "schedule_not_firing": lambda: fail_a_schedule("shop.gone"),
    "schedule_failing": lambda: fail_a_schedule("tests.support.tasks.add"),
}


@pytest.mark.parametrize(
    ("kind", "argument"),
    [*((kind, f"--only={kind}") for kind in TROUBLE), ("runs_failing", "--strict=runs_failing")],
)
def test_one_tenant_fails_only_a_probe_that_names_the_kind(kind, argument):
    policy_in_force()
    report_worker()
    TROUBLE[kind]()

    assert health()[0] == health("--max-failure-percent=5", "--ignore=backlog")[0] == 0
    assert health(argument)[::2] == (1, f"unhealthy: {kind}")
    assert [each.kind for each in problems(thresholds=Thresholds(strict=[kind]))] == [kind]


def test_a_strict_threshold_is_about_all_runs_and_holds_in_python_too():
    report_worker()
    add_runs(["acme"], 5, "failed", finished_at=ago(0))
    add_runs(["globex"], 95, "completed", finished_at=ago(0))

    for percent, count in ((4, 1), (6, 0)):
        limits = {"max_failure_percent": percent, "strict": ["runs_failing"]}
        assert health(**limits)[0] == count
        assert len(problems(thresholds=Thresholds(**limits))) == count
