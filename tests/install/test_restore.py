"""The data-only restore of the manual brings back runs, limits, periodic tasks and the history."""

import os
import re
import shlex
import subprocess

import pytest
from django.db import connection

from example_project.devserver.postgres import find_binaries
from tenantfair import doctor, policy, runs
from tenantfair.db import Database
from tenantfair.models import AuditEntry, PeriodicTask, PeriodicTick, Run
from tenantfair.testing import drain
from tests.support.docs_pages import DOCS, section
from tests.support.tasks import echo

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


def client(program, *arguments):
    server = connection.connection.info
    address = {"PGHOST": server.host, "PGPORT": str(server.port)}
    environment = os.environ | address | {"PGUSER": server.user, "PGPASSWORD": server.password}
    subprocess.run([find_binaries() / program, *arguments], env=environment, check=True, timeout=120)


@pytest.mark.parametrize("is_superuser", [True, False])
def test_a_data_only_restore_loses_nothing(tmp_path, is_superuser):
    text = section(DOCS / "running/postgresql.md", "Backup and restore")
    command = re.search(r"^pg_restore .*?shop\.dump", text, re.DOTALL | re.MULTILINE)[0]
    if not is_superuser:
        command = re.sub(".*--disable-triggers.*\n", "", command)
    name, dump = connection.settings_dict["NAME"], str(tmp_path / "dump")
    policy.synchronize()
    policy.put_override("acme", 2)
    run_id = runs.enqueue(echo, tenant_id="acme")
    PeriodicTask.objects.create(tenant="acme", name="n", task=echo.module_path, every=60)
    PeriodicTick.objects.create(name="entry")
    models = (Run, PeriodicTask, PeriodicTick, AuditEntry)
    before = [list(model.objects.values()) for model in models]
    client("pg_dump", "--format=custom", "--file", dump, name)

    Database("default").raw(re.search("TRUNCATE [^;]*", text)[0] + " RESTART IDENTITY")
    client(
        *(
            {"shop": name, "shop.dump": dump}.get(each, each)
            for each in shlex.split(command.replace("\\", ""))
        )
    )
    doctor.repair()

    for model, rows in zip(models, before, strict=True):
        assert rows
        assert all(row in model.objects.values() for row in rows)
    assert (doctor.examine().count(doctor.Severity.GRAVE), policy.inspect("acme").cap) == (0, 2)
    PeriodicTask.objects.create(tenant="acme", name="next", task=echo.module_path, every=60)
    assert [outcome.lease.run_id for outcome in drain()] == [run_id]
