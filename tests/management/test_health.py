"""`tenantfair_health` answers by exit code, in bounded time, and names no tenant unless asked."""

import json
import socket
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.db import connection

from tenantfair import policy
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
