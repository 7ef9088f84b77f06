"""A command works on the database of its tenant or run, or else on each, and names it."""

import json
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from tenantfair import doctor, policy, runs
from tenantfair.doctor import examination
from tenantfair.exceptions import WorkerNotFound
from tenantfair.models import Partition, WorkerStatus
from tenantfair.monitoring.prometheus import DomainCollector
from tenantfair.monitoring.workers import request_drain
from tests.support.db import many_databases
from tests.support.db.many_databases import PLACED, down
from tests.support.tasks import add

ON_EACH = [
    "caps list",
    "caps default 5",
    "caps budget",
    "caps pause --queue default",
    "caps resume --domain",
    "inspect",
    "doctor --fix",
    "health --min-workers off",
    "prune --older-than 1d",
    "leases",
    "leases gates --enabled",
    "retry --state failed --noinput",
]


def command(line):
    """Return the exit code, standard output and the error's message."""
    out = StringIO()
    try:
        call_command(*f"tenantfair_{line}".split(), stdout=out, stderr=StringIO())
    except CommandError as error:
        return error.returncode, out.getvalue(), str(error)
    return 0, out.getvalue(), ""


def test_a_command_about_the_domain_covers_each_database_and_passes_one_that_is_down(east):
    for line in ON_EACH:
        with down("default"):
            code, out, message = command(f"{line} --format json")
        first, second = json.loads(out)["databases"]
        assert (first["database"], first["result"]) == ("default", None), line
        assert (second["database"], second["error"]) == (east, None), line
        assert second["result"] is not None, line
        assert (code, message) == (1, f"database default: {first['error']}"), line

    changed, untouched = policy.get_default(using=east), policy.get_default()
    assert (changed.cap, list(changed.paused_queues), changed.reaper_enabled) == (5, ["default"], True)
    assert (untouched.cap, list(untouched.paused_queues), untouched.reaper_enabled) == (3, [], False)


def test_a_command_about_a_tenant_or_run_uses_its_database(east):
    run_id = runs.enqueue(add, args=[1], tenant_id="emca")
    lines = ["caps set emca 7", "caps configure emca --weight 2", "caps pause emca", "caps resume emca"]
    lines += ["caps reset emca", "inspect --tenant emca", "explain --tenant emca", f"explain {run_id}"]
    with down("default"):
        for line in lines:
            code, out, _ = command(f"{line} --format json")
            assert (code, json.loads(out)["database"]) == (0, east), line
        assert command("leases --tenant emca")[1] == f"database {east}\nno lease has expired\n"
        assert command("caps set acme 2")[2].startswith("database default: cannot use the database")

    assert Partition.objects.using(east).get().weight == 2
    assert not Partition.objects.exists()
    assert command("caps configure emca --parent acme")[0] == 2
    PLACED["lost"] = "west"
    assert command("caps set lost 2")[0] == 78


def test_the_expected_version_is_that_of_the_first_database(east):
    policy.put_default(4, using=east)
    version = policy.get_default().version

    assert command(f"caps default 9 --expected-version {version + 1}")[0] == 1
    assert policy.get_default(using=east).cap == 4
    assert command(f"caps default 9 --expected-version {version}")[0] == 0
    assert policy.get_default(using=east).cap == policy.get_default().cap == 9


def test_the_exit_code_is_the_highest_and_a_named_database_prints_as_a_single_one(east):
    with connections[east].cursor() as cursor:
        cursor.execute("DROP TABLE tenantfair_schedule CASCADE")

    code, out, message = command("health")

    assert code == 78
    assert out.startswith("database default\nno_worker")
    assert f"\n\ndatabase {east}\nerror: " in out
    assert message.startswith(f"database default: unhealthy: no_worker; database {east}: ")
    assert json.loads(command("caps default --database default --format json")[1]).keys() >= {"cap"}
    assert command("caps list --database default")[1].startswith("TENANT")
    assert command("inspect --database west")[0] == command("certify")[0] == 2


def test_the_doctor_finds_tenants_that_the_map_puts_elsewhere(east, monkeypatch):
    for tenant in ("acme", "emca", "moving"):
        runs.enqueue(add, args=[1], tenant_id=tenant, using=east)
    runs.cancel(runs.enqueue(add, args=[1], tenant_id="finished", using=east))
    policy.put_override("capped", 2, using=east)
    Partition.objects.using(east).filter(pk="moving").update(moving_from="default")

    def found(kind="tenant_misplaced"):
        return [text for one in doctor.examine(east).findings if one.id == kind for text in one.examples]

    assert found() == ["acme belongs on default", "capped belongs on default"]
    monkeypatch.setattr(examination, "MOST_TENANTS", 1)
    monkeypatch.setattr(many_databases, "database_for", lambda tenant_id: {}[tenant_id])
    assert found() == ["acme: the map raises KeyError"]
    assert found("tenants_unchecked")


def test_the_collector_labels_each_database(east, django_db_blocker):
    runs.enqueue(add, args=[1], tenant_id="emca")

    with django_db_blocker.unblock():  # for the collector's threads
        samples = [sample for family in DomainCollector().collect() for sample in family.samples]

    up = {one.labels["database"]: one.value for one in samples if one.name.endswith("_up")}
    assert up == {"default": 1, east: 1}
    due = {one.labels["database"]: one.value for one in samples if one.labels.get("state") == "due"}
    assert due == {"default": 0, east: 1}


def test_a_drain_finds_a_worker_on_any_database(east):
    WorkerStatus.objects.using(east).create(worker_id="w1", host="box", pid=1, version="1.0", threads=4)

    assert request_drain("w1") == 1
    with pytest.raises(WorkerNotFound):
        request_drain("w1", using="default")
