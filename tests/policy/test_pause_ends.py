"""A tenant's pause ends at its time, and an end never outlives the pause that it was given for."""

import json
from datetime import datetime, timedelta
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext

from tenantfair import doctor, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import InvalidOption, StaleVersion
from tenantfair.models import AuditEntry, Partition, Run
from tenantfair.policy import pause_ends
from tenantfair.runs.actions.removal import removal_step
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.policy.support import PAST, claimed, make_run, unchanged
from tests.support.db.rows import connect
from tests.support.tasks import echo
from tests.support.worker_parts import run_until_idle, running, until

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.usefixtures("initialised")]

DATABASE = Database("default")
HOUR = timedelta(hours=1)


def overdue(*tenants):
    for tenant in tenants:
        policy.pause(tenant, until="1h")
    Partition.objects.filter(pk__in=[tenant or "" for tenant in tenants]).update(paused_until=PAST)


def paused():
    return set(Partition.objects.filter(paused=True).values_list("pk", flat=True))


def command(*arguments):
    call_command(*arguments, stdout=(out := StringIO()), stderr=StringIO())
    return out.getvalue()


@pytest.mark.parametrize("length", ["2h", 2 * HOUR])
def test_a_duration_counts_from_the_databases_clock(length):
    before = DATABASE.now()

    end = policy.pause("acme", until=length).paused_until

    assert before <= end - 2 * HOUR <= DATABASE.now()
    assert policy.inspect("acme").paused_until == end


@pytest.mark.parametrize(
    "end", [PAST, "soon", "", "2", 2, "0s", -HOUR, "09:00:00", datetime.max, True, PAST.replace(year=9000)]
)
def test_an_end_that_is_past_or_unreadable_writes_nothing(end):
    with unchanged(), pytest.raises(InvalidOption) as raised:
        policy.pause("acme", until=end)

    assert raised.value.option == "until"


def test_a_pause_never_shortens_another_and_other_edits_keep_the_end():
    end = DATABASE.now() + HOUR

    for given, kept in [(end, end), (end + HOUR, end + HOUR), (end, end + HOUR), (None, None), (end, None)]:
        assert policy.pause("acme", until=given).paused_until == kept
    policy.resume("acme")
    policy.pause("acme", until=end)
    policy.put_override("acme", 3)
    assert policy.configure("acme", weight=2, parent="group").paused_until == end
    assert policy.resume("acme").paused_until is None


@pytest.mark.parametrize("values", [["true"], ["false", "true"]])
def test_a_pause_by_a_writer_that_knows_no_end_is_not_lifted(values):
    overdue("acme")
    for value in values:
        DATABASE.raw(f"UPDATE tenantfair_partition SET paused = {value}")

    list(pause_ends.resume_in_batches(DATABASE))

    assert paused() == {"acme"}


def test_the_pause_of_a_removal_has_no_end():
    make_run("acme", **claimed(claimed_at=DATABASE.now()))
    overdue("acme")

    assert not removal_step("acme", limit=10).removed
    list(pause_ends.resume_in_batches(DATABASE))

    assert paused() == {"acme"}


def test_a_worker_resumes_the_tenant_and_the_history_says_so():
    policy.pause("acme", until="1h")
    policy.pause("later", until="1h")
    runs.enqueue(echo, tenant_id="acme")
    runs.enqueue(echo, tenant_id="other")
    completed = Run.objects.filter(status="completed")

    with running(Worker(interval=0.05)):
        until(completed.exists, "the worker has passed the paused tenant")
        Partition.objects.filter(pk="acme").update(paused_until=DATABASE.now())
        until(completed.filter(tenant_id="acme").exists, "the tenant is resumed")

    entry = AuditEntry.objects.filter(scope_key="acme").latest("id")
    assert (entry.actor, entry.after) == ("timer", {"paused": False, "paused_until": None})
    assert paused() == {"later"}


def test_a_batch_worker_runs_the_work_of_a_pause_that_is_over():
    overdue("acme")
    runs.enqueue(echo, tenant_id="acme")

    assert run_until_idle() == 0

    assert Run.objects.get().status == "completed"


def test_drain_ends_a_pause_at_its_time():
    policy.configure("acme", rate="1/h")
    policy.pause("acme", until="2h")
    for _ in range(3):
        runs.enqueue(echo, tenant_id="acme")

    assert drain() == drain(now="119m") == []
    assert len(drain(now="210m")) == 2


def test_drain_ends_a_pause_that_is_over_inside_a_transaction():
    with transaction.atomic():
        overdue(None)
        drain()

        assert not paused()


def test_an_edit_under_way_is_not_waited_for_and_wins():
    overdue("acme", "globex")

    with connect() as other, other.transaction():
        other.execute("UPDATE tenantfair_partition SET paused = true WHERE scope_key = 'acme'")
        list(pause_ends.resume_in_batches(DATABASE))
    list(pause_ends.resume_in_batches(DATABASE))

    assert paused() == {"acme"}


def test_an_edit_that_has_not_seen_the_resume_is_stale():
    overdue("acme")
    version = policy.inspect("acme").override_version

    list(pause_ends.resume_in_batches(DATABASE))

    with pytest.raises(StaleVersion):
        policy.pause("acme", until="1h", expected_version=version)


@pytest.mark.slow
def test_a_member_whose_count_is_locked_holds_no_other_tenant_back():
    policy.configure("member", parent="group")
    overdue("a", "member", "z")

    with connect() as other, other.transaction():
        other.execute("SELECT FROM tenantfair_schedule WHERE scope_key = 'member' FOR UPDATE")
        list(pause_ends.resume_in_batches(DATABASE))
        assert paused() == {"member"}
    list(pause_ends.resume_in_batches(DATABASE))

    assert not paused()


def test_many_pauses_end_in_batches_of_a_few_statements():
    Partition.objects.bulk_create(
        Partition(scope_key=f"t{n}", paused=True, paused_until=PAST) for n in range(450)
    )

    with CaptureQueriesContext(connection) as statements:
        left = [len(paused()) for _ in pause_ends.resume_in_batches(DATABASE)]

    assert left == [250, 50, 0]
    assert len(statements) < 60


def test_a_role_that_cannot_read_the_tenants_finds_no_end():
    overdue("acme")

    with transaction.atomic():
        DATABASE.raw("CREATE ROLE reads_no_tenants; SET LOCAL ROLE reads_no_tenants")
        list(pause_ends.resume_in_batches(DATABASE))
        transaction.set_rollback(True)

    assert paused() == {"acme"}


def test_the_doctor_finds_an_end_that_python_cannot_read():
    policy.pause("acme", until="1h")
    assert not doctor.examine("default").findings

    DATABASE.raw("UPDATE tenantfair_partition SET paused_until = 'infinity'")

    assert [finding.id for finding in doctor.examine("default").findings] == ["unreadable_time"]


def test_the_commands_set_and_show_the_end():
    written = json.loads(command("tenantfair_caps", "pause", "acme", "--for", "2h", "--format", "json"))

    end = Partition.objects.get().paused_until
    assert HOUR < end - DATABASE.now() <= 2 * HOUR
    (listed,) = json.loads(command("tenantfair_caps", "list", "--format", "json"))["options"]
    (inspected,) = json.loads(command("tenantfair_inspect", "--format", "json"))["scopes"]
    assert written["paused_until"] == listed["paused_until"] == inspected["paused_until"] == end.isoformat()
    assert f"until {end.isoformat(timespec='seconds')}" in command("tenantfair_inspect")
    assert f"Ends by {end.isoformat(timespec='seconds')}." in command(
        "tenantfair_health", "--only", "tenants_paused"
    )


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--domain --for 2h", "only for a tenant"),
        ("--task a.b --for 2h", "only for a tenant"),
        ("acme --for 2", "has no unit"),
        ("acme --for 0s", "a pause ends"),
    ],
)
def test_the_command_refuses_a_length_that_it_cannot_keep(arguments, message):
    with unchanged(), pytest.raises(CommandError, match=message):
        command("tenantfair_caps", "pause", *arguments.split())
