"""The command sets the project up before its worker does. Nothing of that first setup stays behind."""

import os
import signal
import sys
from textwrap import dedent

import pytest

from tests.long.processes.stage import is_running, require_init, until

PRELUDE = """
import atexit, os, signal, subprocess, sys, threading
from pathlib import Path
from django.core.management import execute_from_command_line as main
from tests.long.processes import ledger

def note(event, **facts):
    ledger.append({"event": event, **facts})
"""
CHANGING = """
os.chdir("src")
note("setup", key=os.environ.pop("KEY"), is_first="DONE" not in os.environ, folder=os.getcwd())
os.environ["DONE"] = "1"
main()
"""


@pytest.fixture
def start(stage, monkeypatch):
    """Return a function that starts a worker through a `manage.py` in the stage's folder."""

    def start(script, *flags, program=("manage.py",), ready=False):
        (stage.folder / "manage.py").write_text(PRELUDE + dedent(script))
        monkeypatch.setenv("DJANGO_SETTINGS_MODULE", stage.settings)
        monkeypatch.setattr(stage, "_command", lambda *given: [sys.executable, *program, *given])
        return stage.start_worker(*flags, launcher=["env", "-C", stage.folder, "KEY=a=b"], ready=ready)

    return start


@pytest.mark.parametrize(
    ("program", "pool", "processes"),
    [("manage.py", "threads", 2), ("./manage.py", "processes", 3), ("-m manage", "threads", 2)],
)
def test_each_process_gets_the_environment_and_folder_of_the_command(stage, start, program, pool, processes):
    (stage.folder / "src").mkdir()
    stage.enqueue("quick")

    worker = start(CHANGING, "--batch", f"--pool={pool}", "--concurrency=1", program=program.split())

    assert (worker.exit_code(), stage.statuses()) == (0, {"completed": 1}), worker.said()
    seen = [(line["key"], line["is_first"], line["folder"]) for line in stage.ledger.events("setup")]
    assert seen == [("a=b", True, str(stage.folder / "src"))] * processes


def test_a_lock_and_a_subprocess_of_the_first_setup_are_gone_before_the_worker_starts(stage, start):
    stage.enqueue("quick", count=3)
    script = """
        if Path("lock").exists():
            sys.exit(0)
        Path("lock").touch()
        helper = subprocess.Popen(["sleep", "90"])
        atexit.register(lambda: [helper.terminate(), helper.wait(), note("helper", running=None)])
        note("helper", running=helper.pid)
        try:
            main()
        finally:
            Path("lock").unlink()
        note("after")
    """

    assert (start(script, "--batch").exit_code(), stage.statuses()) == (0, {"completed": 3})

    helpers = [line["running"] for line in stage.ledger.events("helper")]
    assert (helpers[1::2], any(map(is_running, helpers))) == ([None, None], False)
    assert ((stage.folder / "lock").exists(), len(stage.ledger.events("after"))) == (False, 1)


@pytest.mark.parametrize(
    ("title", "value", "exits"),
    [
        ("", "scratch.name", 1),
        ("shop", "scratch.name", 0),
        ("shop", "f'sqlite:///{scratch.name}/db'", 0),
        ("shop", "os.path.abspath('older')", 1),
    ],
)
def test_the_first_setup_exits_with_0_unless_the_worker_inherits_its_folder(
    stage, start, title, value, exits
):
    (stage.folder / "older").mkdir(0o700)
    stage.enqueue("quick")
    script = f"""
        import tempfile
        tempfile.tempdir = os.getcwd()
        if {title!r}:
            import setproctitle
            setproctitle.setproctitle({title!r})
        if "SCRATCH" not in os.environ:
            scratch = tempfile.TemporaryDirectory()
            os.environ["SCRATCH"] = {value}
        os.listdir(os.environ["SCRATCH"].removeprefix("sqlite:///").removesuffix("/db"))
        try:
            main()
        except SystemExit as error:
            note("exit", code=error.code)
            raise
    """

    worker = start(script, "--batch")

    assert (worker.exit_code(), stage.statuses()) == (0, {"completed": 1}), worker.said()
    assert [line["code"] for line in stage.ledger.events("exit")] == [0] * exits


@pytest.mark.parametrize("line", ["threading.Thread(target=hang).start()", "atexit.register(hang)"])
def test_a_thread_or_a_hook_that_never_ends_does_not_prevent_the_start(stage, start, line):
    start(f"hang = threading.Event().wait\n{line}\nmain()")

    stage.until_completed(*stage.enqueue("quick"))


def test_a_stop_during_the_clean_up_is_not_lost(stage, start):
    worker = start("atexit.register(os.kill, os.getpid(), signal.SIGTERM)\nmain()")

    assert (worker.exit_code(), "started" in worker.said()) == (0, False)


@pytest.mark.parametrize("flags", ["--batch", "--reload", "--batch --processes=2"])
def test_a_worker_that_ends_before_its_first_report_fails_the_command(start, flags):
    worker = start("if not Path('lock').exists():\n Path('lock').touch()\n main()", *flags.split())

    assert (worker.exit_code(), "call_command(" in worker.said()) == (1, True)


def test_a_hang_up_reaches_the_projects_handler(stage, start):
    worker = start(
        "signal.signal(signal.SIGHUP, lambda *_: note('hup', pid=os.getpid()))\nmain()", ready=True
    )

    worker.signal(signal.SIGHUP)

    assert until(lambda: stage.ledger.events("hup"), "it is handled")[0]["pid"] == worker.worker_pid
    worker.signal(signal.SIGTERM)
    assert worker.exit_code() == 0


def test_without_a_handler_a_hang_up_drains_the_command(stage, start):
    worker = start("signal.signal(signal.SIGHUP, signal.SIG_DFL)\nmain()", ready=True)
    stage.until_started(*stage.enqueue("hold", str(gate := stage.gate())))

    os.kill(worker.pid, signal.SIGHUP)
    worker.until_said(" drains")
    gate.open()

    assert (worker.exit_code(), stage.statuses()) == (0, {"completed": 1})


@pytest.mark.parametrize(("handler", "as_init"), [("SIG_IGN", False), ("SIG_DFL", True)])
def test_an_ignored_hang_up_stays_ignored(stage, start, handler, as_init):
    if as_init:
        require_init()
        stage.as_init = True
    worker = start(f"signal.signal(signal.SIGHUP, signal.{handler})\nmain()", ready=True)

    os.kill(worker.pid, signal.SIGHUP)

    for _ in range(3):
        stage.until_completed(*stage.enqueue("quick"))
    assert " drains" not in worker.said()


@pytest.mark.parametrize("how", ["sleep", "gil_asleep"])
def test_the_pool_gives_its_runs_back_without_setting_the_project_up_again(stage, start, how):
    worker = start("note('setup')\nmain()", "--pool=processes", "--concurrency=1", "--drain-timeout=0")
    path = stage.folder / "pid"
    (run_id,) = stage.enqueue("limited_tasks.with_subprocess", str(path), how)
    started = int(until(lambda: path.exists() and path.read_text(), "the task starts a process"))

    worker.signal(signal.SIGTERM)
    worker.until_said("has given back")

    run = stage.run(run_id)
    assert (run["claim_token"], run["claim_attempts"], run["errors"], is_running(started)) == (
        None,
        0,
        [],
        False,
    )
    assert (worker.exit_code(), len(stage.ledger.events("setup"))) == (75, 3)


def test_a_worker_starts_under_django_configurations(stage, start):
    (stage.folder / "configured.py").write_text(
        f"import configurations, {stage.settings} as base\n"
        "Shop = type('Shop', (configurations.Configuration,), vars(base).copy())"
    )
    stage.settings = "configured"
    stage.enqueue("quick")
    script = "from configurations.management import execute_from_command_line\nexecute_from_command_line()"

    worker = start(script, "--batch", "--configuration=Shop")

    assert (worker.exit_code(), stage.statuses()) == (0, {"completed": 1}), worker.said()
