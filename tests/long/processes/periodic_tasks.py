"""A periodic task whose import makes the worker kill itself at the step of firing that a test asks for.

The test creates a file named after the step. The one worker that succeeds in deleting it dies there.
"""

import os
import signal
import time
from pathlib import Path

from tenantfair.compat import task
from tenantfair.db import Database
from tenantfair.periodic import fan_out
from tenantfair.periodic.ticker import Ticker
from tenantfair.runs.enqueuing import unique_keys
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


die_after(Database, "dicts", lambda _, database, statement, *params: statement)
die_after(Database, "execute", lambda _, database, statement, *params: statement)
die_after(unique_keys, "insert_unless_taken", lambda *_: "enqueued")
die_after(Ticker, "_report_runs", lambda *_: "committed")
# Three tenants make two pieces.
fan_out._PIECE_RUNS = 2


@task
def report():
    return None


@task
def linger():
    time.sleep(0.3)


def tenants():
    die_if_asked("listing")
    return ["acme", "globex", "initech"]
