"""A periodic task whose import makes the worker kill itself at the step of firing that a test asks for.

The test creates a file named after the step. The one worker that succeeds in deleting it dies there.
"""

import os
import signal
from pathlib import Path

from tenantfair import runs
from tenantfair.compat import task
from tenantfair.periodic import RowTicker, SettingsTicker, from_rows
from tenantfair.periodic.ticker import Ticker
from tests.long.processes import ledger


def die_if_asked(step):
    try:
        (Path(os.environ[ledger.VARIABLE]).parent / step).unlink()
    except FileNotFoundError:
        return
    os.kill(os.getpid(), signal.SIGKILL)


def die_after(owner, name, step):
    original = getattr(owner, name)

    def call(*args, **kwargs):
        result = original(*args, **kwargs)
        if reached := step(result, *args):
            die_if_asked(reached)
        return result

    setattr(owner, name, call)


die_after(SettingsTicker, "_fetch", lambda rows, ticker, statement: rows and statement)
die_after(runs, "enqueue_many", lambda *_: "enqueued")
die_after(RowTicker, "_fetch", lambda rows, ticker, statement: statement)
die_after(from_rows, "create", lambda *_: "enqueued")
die_after(Ticker, "_report_tick", lambda *_: "committed")


@task
def report():
    return None


def tenants():
    die_if_asked("listing")
    return ["acme", "globex", "initech"]
