"""The commands that cancel, retry and remove: they ask first, and say exactly what they did."""

import json
import signal
from io import StringIO
from unittest.mock import Mock

import pytest
from django.core.management import CommandError, call_command

from tenantfair import runs
from tenantfair.models import AuditEntry, Run
from tenantfair.runs.actions import bulk
from tests.support.db.many_databases import down
from tests.support.factories import LONG_AGO, STATES, claim, policy_in_force, run_in
from tests.support.tasks import add

pytestmark = pytest.mark.django_db(transaction=True)


class Terminal(StringIO):
    def isatty(self):
        return True


@pytest.fixture(autouse=True)
def domain_with_runs():
    policy_in_force()
    run_in("queued", enqueued_at=LONG_AGO)
    run_in("queued")
    run_in("queued", tenant_id=None)
    run_in("failed")


@pytest.fixture
def command(monkeypatch):
    def call(line, typed="", stream=StringIO):
        """Return the exit code, standard output, and standard error with the error's message."""
        monkeypatch.setattr("sys.stdin", StringIO(typed))
        out, err = StringIO(), stream()
        try:
            call_command(*f"tenantfair_{line}".split(), stdout=out, stderr=err)
        except CommandError as error:
            return error.returncode, out.getvalue(), f"{err.getvalue()}{error}"
        return 0, out.getvalue(), err.getvalue()

    return call


def cancelled():
    return Run.objects.filter(status="cancelled").count()


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("cancel --tenant acme", "cancelled 2 of 2 matching runs"),
        ("cancel --tenantless", "cancelled 1 of 1 matching run"),
        ("cancel --before 1d", "cancelled 1 of 1 matching run"),
        ("cancel --before 2020-01-03", "cancelled 1 of 1 matching run"),
        (
            "cancel --state queued --state waiting --queue default --dry-run",
            "would cancel 3 of 3 matching runs",
        ),
        ("retry --task tests.support.tasks.add", "retried 1 of 1 matching run"),
        ("remove_tenant acme", 'removed "acme": cancelled 2 runs, deleted 3 runs and 0 periodic tasks'),
    ],
)
def test_it_says_what_it_did_and_shows_no_bar_without_a_terminal(command, line, said):
    code, out, err = command(f"{line} --noinput")
    assert (code, out) == (0, f"{said}\n")
    assert "%|" not in err
    assert command(f"{line} --noinput --verbosity 0")[2].count("Selected") == 0


@pytest.mark.parametrize(
    "line",
    ["cancel", "retry --state queued", "cancel --before 7", "cancel --before 2020-13-01", "cancel --tenant="],
)
def test_wrong_usage_exits_2(command, line):
    assert command(f"{line} --noinput")[0] == 2
    assert not cancelled()


@pytest.mark.parametrize("line", ["cancel --tenant acme", "remove_tenant acme"])
@pytest.mark.parametrize(("typed", "code", "left"), [("yes\n", 0, 1), ("\n", 1, 3), ("", 2, 3)])
def test_it_asks_with_the_count(command, line, typed, code, left):
    returned, _, asked = command(line, typed)
    assert "cancel 2 runs" in asked
    assert (returned, Run.objects.filter(finished_at=None).count()) == (code, left)


@pytest.mark.parametrize("error", [OSError, ValueError, RuntimeError], ids=["unreadable", "closed", "none"])
def test_without_standard_input_it_asks_for_noinput(command, monkeypatch, error):
    monkeypatch.setattr("builtins.input", Mock(side_effect=error))
    code, _, err = command("cancel --tenant acme")
    assert (code, cancelled()) == (2, 0)
    assert "pass --noinput" in err


@pytest.mark.parametrize(
    "line", ["cancel --tenant Acme", "retry --noinput --tenant Acme", "remove_tenant Acme"]
)
def test_a_mistyped_tenant_gets_a_suggestion(command, line):
    assert command(line)[2].count('Did you mean "acme"?') == 1


def test_a_terminal_gets_a_bar_and_the_history_the_actor(command):
    _, out, err = command("cancel --tenant acme --noinput --actor ada --format json", stream=Terminal)
    assert "2/2" in err
    assert json.loads(out)["changed"] == 2
    assert AuditEntry.objects.get(action="cancel_many").actor == "ada"


@pytest.mark.parametrize("copies", [1, 2])
def test_ctrl_c_lets_the_batch_commit_and_reports_it(command, monkeypatch, copies):
    monkeypatch.setattr(bulk, "BATCH_SIZE", 2)
    monkeypatch.setattr(
        bulk.wakeups, "request", lambda _: [signal.raise_signal(signal.SIGINT) for _ in range(copies)]
    )
    handler = signal.getsignal(signal.SIGINT)

    code, out, _ = command("cancel --state queued --noinput")

    assert (code, out, cancelled()) == (130, "cancelled 2 of 3 matching runs; 1 not reached\n", 2)
    assert signal.getsignal(signal.SIGINT) is handler


def test_a_removal_that_must_wait_exits_1_and_says_why(command):
    claim(3)
    code, _, err = command("remove_tenant acme --noinput --timeout 0")
    assert code == 1
    assert "2 runs still running" in err


@pytest.mark.slow
def test_with_many_databases_it_works_on_the_tenants_database_or_on_each(command, east):
    for tenant in ("emca", "echo", "edge"):
        runs.enqueue(add, args=[1], tenant_id=tenant)

    assert command("cancel --tenant emca --noinput")[1] == f"database {east}\ncancelled 1 of 1 matching run\n"
    assert runs.cancel_many(tenant_id="echo", dry_run=True).matched == 1
    assert runs.remove_tenant("echo").deleted == 1
    assert "deleted 1 run " in command("remove_tenant emca --noinput")[1]
    assert command("cancel --state queued --dry-run")[1] == (
        "database default\nwould cancel 3 of 3 matching runs\n\n"
        f"database {east}\nwould cancel 1 of 1 matching run\n"
    )
    code, _, err = command("cancel --state queued", typed="no\n")
    assert (code, err.count("Type 'yes'")) == (1, 1)
    assert f"This will cancel 4 runs (3 on default, 1 on {east})." in err
    with down("default"):
        code, _, err = command("cancel --before 0s", typed="yes\n")

    assert code == 1
    assert f"(1 on {east}, default cannot be used and is left out)" in err
    assert "database default: cannot use the database: shutting down" in err
    assert Run.objects.using(east).get().status == "cancelled"


@pytest.mark.parametrize(
    ("state", "selected"),
    [
        ("running", "1 run: 1 running"),
        ("claimed", "1 run: 1 running"),
        ("due", "2 runs: 2 due"),
        ("queued", "2 runs: 1 due, 1 retrying"),
        ("scheduled", "1 run: 1 scheduled"),
        ("retrying", "2 runs: 2 retrying"),
        ("waiting", "1 run: 1 waiting for a signal or a key"),
        ("retrying --state due", "4 runs: 2 due, 2 retrying"),
    ],
)
def test_it_takes_every_word_and_spells_out_what_it_selects_before_it_asks(command, state, selected):
    for name in STATES:
        run_in(name, tenant_id="globex")
    for name in ("queued", "scheduled"):
        run_in(name, tenant_id="globex", failures=1)
    before = cancelled()

    code, _, err = command(f"cancel --tenant globex --state {state}", typed="yes\n")

    assert err.startswith(f"Selected {selected}. Tasks: tests.support.tasks.add (")
    assert ('Runs that wait to start are "due"' in err) == (state == "waiting")
    assert (code, cancelled() - before) == (0, int(selected[0]))


def test_a_retry_takes_retrying_runs_only_if_it_names_them(command):
    looping, later = run_in("scheduled", failures=7), run_in("scheduled")

    assert command("retry --tenant acme --noinput")[1] == "retried 1 of 1 matching run\n"
    assert command("retry --state retrying --noinput")[1] == "retried 1 of 1 matching run\n"

    assert [runs.get(run.run_id).state for run in (looping, later)] == ["queued", "scheduled"]
    assert "cannot retry a due run; choose from retrying, poisoned, failed" in command("retry --state due")[2]


@pytest.mark.parametrize(
    ("name", "code", "number", "said"),
    [
        ("boom", 0, 1, "Tasks: shop.tasks.boom (1)."),
        ("shop.tasks.send", 0, 1, "Tasks: shop.tasks.send (1)."),
        ("send", 2, 0, "fits several tasks; name one of mail.send, shop.tasks.send"),
        ("tasks.boom", 0, 0, "Did you mean shop.tasks.boom?"),
        ("bom", 0, 0, "Did you mean shop.tasks.boom?"),
        ("xyz", 0, 0, "The other filters match runs of mail.send, shop.tasks.boom, shop.tasks.send,"),
    ],
)
def test_a_task_may_have_its_short_name_and_a_miss_gets_a_hint(command, name, code, number, said):
    for path in ("shop.tasks.boom", "shop.tasks.send", "mail.send"):
        run_in("queued", task_path=path)

    returned, _, err = command(f"cancel --task {name} --noinput")

    assert (returned, cancelled()) == (code, number)
    assert said in err


def test_a_short_name_must_fit_one_task_on_all_databases_together(command, east):
    runs.enqueue(add, args=[1], tenant_id="emca")
    assert "Selected 4 runs: 4 due." in command("cancel --task add --dry-run")[2]

    Run.objects.using(east).update(task_path="other.add")

    assert command("cancel --task add --noinput")[0] == 2
