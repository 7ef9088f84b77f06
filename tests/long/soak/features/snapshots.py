"""Snapshots are held for a part of the time, and `pg_dump` backs the databases up."""

import subprocess
import time

from django.db import connections, transaction

from example_project.devserver.postgres_binaries import find_binaries
from tests.long.soak import record
from tests.long.soak.tenants import ALIASES


def act_hold(soak, rng):
    for alias in soak.rounds(rng, ALIASES, pause=2):
        with soak.trying(), transaction.atomic(using=alias), connections[alias].cursor() as cursor:
            cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            cursor.execute("SELECT count(*) FROM tenantfair_run")
            time.sleep(rng.uniform(6, 12))  # across a sweep or two


def act_dump(soak, rng):
    for alias in soak.rounds(rng, ALIASES, pause=5):
        url = soak.servers[alias].url(connections[alias].settings_dict["NAME"])
        with soak.outage:
            dump = subprocess.check_output([find_binaries() / "pg_dump", url])
        record.write("dumped", target=alias, size=len(dump))
