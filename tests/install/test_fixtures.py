"""What `dumpdata` writes, `loaddata` loads: the counts are right and the runs can be claimed."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from django.apps import apps
from django.contrib.auth.models import Permission, User
from django.core.management import call_command
from django.db import connection

from tenantfair import doctor, policy, runs
from tenantfair.models import Partition, Run, Schedule
from tenantfair.testing import drain
from tests.runs.batches.support import batch_of, facts, row
from tests.support.factories import STATES, claim, policy_in_force, run_in

pytestmark = pytest.mark.django_db(transaction=True)

MODELS = [
    model._meta.label for model in apps.get_app_config("tenantfair").get_models() if not model._meta.proxy
]
COUNTS = {"acme": 6, "globex": 2, "": 1}
# What the doctor says about the runs themselves, also before they are dumped.
OF_THE_RUNS = {"stalled", "claim_expired"}
# The output of `dumpdata tenantfair` of version 0.1.0, after `populate()`.
RELEASED = Path(__file__).with_name("dump-0.1.0.json")


def populate() -> None:
    """Create runs in every state, an override, a gap in the ring, and a cursor behind the gap."""
    for number in range(20):
        Partition.objects.create(scope_key=f"gone-{number}")
    Partition.objects.all().delete()
    for state in STATES:
        run_in(state)
    for tenant in ("globex", "globex", None):
        run_in("queued", tenant_id=tenant)
    policy_in_force(scan_ring_position=Schedule.objects.get(partition="globex").ring_position)
    policy.put_override("globex", 1)


def dump_and_flush(path: Path, *labels: str, **options: Any) -> Path:
    call_command("dumpdata", *labels, output=str(path), format=path.suffix[1:], verbosity=0, **options)
    call_command("flush", interactive=False, verbosity=0)
    return path


def counts() -> dict[str, int]:
    return dict(Schedule.objects.values_list("partition", "unfinished_count"))


def assert_restored() -> None:
    assert counts() == COUNTS
    assert Run.objects.count() == len(STATES) + 3
    assert policy.inspect("globex").cap == 1
    assert policy.get_default().cap == 10
    assert {finding.id for finding in doctor.examine("default").findings} <= OF_THE_RUNS
    run_in("queued", tenant_id="new")
    tenants = [lease.tenant_id for lease in claim(100).leases]
    assert set(tenants) == {"acme", "globex", None, "new"}
    assert tenants.count("globex") == 1


@pytest.mark.slow
@pytest.mark.parametrize("suffix", ["json", "jsonl", "xml"])
def test_a_dump_of_the_app_loads(tmp_path: Path, suffix: str) -> None:
    populate()

    call_command("loaddata", dump_and_flush(tmp_path / f"dump.{suffix}", "tenantfair"), verbosity=0)

    assert_restored()


@pytest.mark.slow
@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.parametrize("first", MODELS)
def test_the_order_of_the_models_does_not_matter(tmp_path: Path, first: str, step: int) -> None:
    populate()
    order = [first, *(label for label in MODELS[::step] if label != first)]
    path = dump_and_flush(tmp_path / "dump.json", *order)
    assert {"tenantfair.run", "tenantfair.schedule"} <= {row["model"] for row in json.loads(path.read_text())}

    call_command("loaddata", path, verbosity=0)

    assert_restored()


@pytest.mark.slow
def test_each_model_can_be_loaded_by_a_command_of_its_own(tmp_path: Path) -> None:
    populate()
    for label in MODELS:
        call_command("dumpdata", label, output=str(tmp_path / f"{label}.json"), verbosity=0)
    call_command("flush", interactive=False, verbosity=0)

    for label in reversed(MODELS):
        if json.loads((tmp_path / f"{label}.json").read_text()):
            call_command("loaddata", tmp_path / f"{label}.json", verbosity=0)

    assert_restored()


@pytest.mark.slow
def test_a_whole_project_loads_with_natural_keys(tmp_path: Path) -> None:
    populate()
    User.objects.create_user("operator").user_permissions.add(Permission.objects.get(codename="retry_run"))
    path = dump_and_flush(
        tmp_path / "dump.json", use_natural_primary_keys=True, use_natural_foreign_keys=True
    )

    call_command("loaddata", path, verbosity=0)

    assert User.objects.get(username="operator").has_perm("tenantfair.retry_run")
    assert_restored()


def test_a_dump_of_the_first_release_loads() -> None:
    call_command("loaddata", RELEASED, verbosity=0)

    assert_restored()


def test_loading_twice_counts_each_run_once() -> None:
    for _ in range(2):
        call_command("loaddata", RELEASED, verbosity=0)

    assert_restored()


def test_counts_follow_the_loaded_runs_and_not_the_dumped_counts() -> None:
    call_command("loaddata", RELEASED, exclude=["tenantfair.Run"], verbosity=0)

    assert counts() == dict.fromkeys(COUNTS, 0)


def test_a_serialized_test_database_is_restored() -> None:
    """This is what `serialized_rollback = True` does."""
    populate()
    contents = connection.creation.serialize_db_to_string()
    call_command("flush", interactive=False, inhibit_post_migrate=True, reset_sequences=False, verbosity=0)

    connection.creation.deserialize_db_from_string(contents)

    assert_restored()


@pytest.mark.parametrize("step", [1, -1])
def test_a_group_loads_with_its_members_before_or_after_the_parent(tmp_path: Path, step: int) -> None:
    policy_in_force()
    policy.put_override("org", 3)
    for member in ("a", "z"):
        policy.configure(member, parent="org")
        for _ in range(3):
            run_in("queued", tenant_id=member)
    path = dump_and_flush(tmp_path / "dump.json", "tenantfair")
    path.write_text(json.dumps(json.loads(path.read_text())[::step]))

    call_command("loaddata", path, verbosity=0)

    assert [lease.tenant_id for lease in claim(100).leases] == ["a", "z", "a"]


def test_flush_empties_the_tables_that_are_not_models() -> None:
    populate()
    claim(1, queues=["default"])
    run_in("scheduled", tenant_id="later")

    def filled() -> list[bool]:
        with connection.cursor() as cursor:
            cursor.execute(
                "SELECT EXISTS (TABLE tenantfair_nudge), EXISTS (TABLE tenantfair_alarm),"
                " EXISTS (TABLE tenantfair_cursor)"
            )
            return list(cursor.fetchone())

    assert filled() == [True] * 3
    call_command("flush", interactive=False, verbosity=0)
    assert filled() == [False] * 3


@pytest.mark.parametrize("models", [("Run", "Batch"), ("Batch", "Run")])
def test_an_open_batch_goes_on_after_it_was_loaded_even_twice(tmp_path: Path, models: tuple[str]) -> None:
    batch = batch_of("a", "b", allow_failures=True)
    runs.cancel(row("a").run_id)
    path = dump_and_flush(tmp_path / "dump.json", *(f"tenantfair.{model}" for model in models))

    for _ in range(2):
        call_command("loaddata", path, verbosity=0)
        assert facts(batch) == ("open", 0, 1, 0, 0, 1)

    assert [outcome.lease.args for outcome in drain()] == [["b"], ["next"]]
