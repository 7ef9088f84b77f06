"""Runs one soak and prints its verdict. The ledger and the logs of one that fails are kept."""

import argparse
import json
import os
import random
import shutil
import signal
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connections
from django.test import override_settings

from example_project.devserver.postgres import PrivateServer
from tests.long.processes.stage import Stage
from tests.long.soak import features
from tests.long.soak.history import History
from tests.long.soak.tenants import ALIASES

MOST_SHOWN = 5


def soak(seed, seconds, folder, *, as_init, pool):
    """Run a soak on servers of its own, and return its history."""
    with ExitStack() as stack:
        servers = {alias: stack.enter_context(PrivateServer()) for alias in ALIASES}
        stage = Stage(servers["default"], "postgres", folder, DATABASES=ALIASES, POOL=pool)
        stage.as_init = as_init
        stage.settings = os.environ["DJANGO_SETTINGS_MODULE"] = "tests.long.soak.settings"
        os.environ["PROCESS_SERVERS"] = json.dumps({alias: server.url() for alias, server in servers.items()})
        os.environ.update(stage.environment())
        django.setup()
        from tests.long.soak.driver import Soak

        for keys in features.find("SETTINGS").values():
            stage.tenantfair |= keys
        stack.enter_context(override_settings(TENANTFAIR=settings.TENANTFAIR | stage.tenantfair))
        stack.callback(connections.close_all)
        for alias in ALIASES:
            call_command("migrate", "tenantfair", database=alias, verbosity=0)
        Soak(stage, servers, seed, seconds).run()
    return History(stage.ledger.lines())


def summary(history):
    def counted(names):
        return ", ".join(f"{count} {name}" for name, count in sorted(Counter(names).items()))

    return "\n".join(
        [
            f"runs: {len(history.lines('enqueued'))} acknowledged, {len(history.runs)} started",
            f"starts: {counted(one.task for one in history.executions)}",
            f"outcomes: {counted(one.outcome or 'cut off' for one in history.executions)}",
            f"disturbances: {counted(line.kind for line in history.lines('disturbance'))}",
            f"edits: {counted(line.option for line in history.lines('set'))}",
            f"moves: {counted(line.order for line in history.lines('move'))}",
        ]
    )


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.long.soak", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: a new one")
    parser.add_argument("--seconds", type=float, default=300, help="how long the actors go on (default: 300)")
    parser.add_argument(
        "--keep", action="store_true", help="keep the ledger and the logs of a soak that passes"
    )
    parser.add_argument("--init", action="store_true", help="start each command as PID 1 of a namespace")
    parser.add_argument(
        "--pool", choices=["threads", "processes"], default="threads", help="of the lone worker"
    )
    options = parser.parse_args()
    # Leave through the `finally` blocks, which end the workers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    folder = Path(tempfile.mkdtemp(prefix="tenantfair-soak-"))
    print(f"seed {options.seed}, {options.seconds:g} s, ledger and logs in {folder}", flush=True)

    history = soak(options.seed, options.seconds, folder, as_init=options.init, pool=options.pool)
    print(summary(history))
    broken = features.violations(history)
    for rule, found in broken.items():
        print(f"\n{rule}: {len(found)} violations", *found[:MOST_SHOWN], sep="\n  ")
    print(f"seed {options.seed}: {len(broken)} of {len(features.find('rule_'))} rules broken")
    if not (broken or options.keep):
        shutil.rmtree(folder)
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
