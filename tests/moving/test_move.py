"""What a move takes along, what holds the tenant meanwhile, and what is refused."""

import json
from contextlib import ExitStack, contextmanager
from copy import deepcopy
from datetime import timedelta
from functools import partial
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, connections, transaction
from django.db.models import F
from django.test import override_settings

from tenantfair import policy, runs
from tenantfair.exceptions import (
    DatabasesUnavailable,
    InactiveEngine,
    InvalidOption,
    InvalidRun,
    InvalidTenant,
    MoveRefused,
    SchemaMismatch,
    TenantMoved,
    UnknownDatabase,
)
from tenantfair.models import AuditEntry, Partition, PeriodicTask, Policy, Run
from tenantfair.moving import MoveResult, holds, transfer
from tenantfair.moving.route import Route, transaction_on
from tenantfair.testing import drain
from tests.moving.support import (
    BOTH,
    claim,
    complete,
    enqueue,
    everything,
    findings,
    forward,
    ids_on,
    move,
    move_until,
    partition,
    periodic,
)
from tests.support.db.domains import scratch_alias
from tests.support.db.many_databases import PLACED, down
from tests.support.db.rows import sessions
from tests.support.db.templates import cloned_domain
from tests.support.factories import FINISHED, LONG_AGO, STATES, lease_of, run_in, worker_status


def stored(alias, table, condition="true"):
    """Return rows as text, which tells JSON's null from NULL."""
    with connections[alias].cursor() as cursor:
        cursor.execute(f"SELECT found::text FROM tenantfair_{table} AS found WHERE {condition} ORDER BY id")
        return [row.partition(",")[2] for (row,) in cursor.fetchall()]


def also_listed(settings, alias):
    settings.TENANTFAIR = settings.TENANTFAIR | {"DATABASES": [*settings.TENANTFAIR["DATABASES"], alias]}


@contextmanager
def host_table():
    with connection.cursor() as cursor:
        cursor.execute("CREATE TABLE report (run uuid REFERENCES tenantfair_run (run_id) ON DELETE CASCADE)")
        try:
            yield cursor
        finally:
            cursor.execute("DROP TABLE report")


def command(*arguments, target):
    out, err = StringIO(), StringIO()
    call_command(
        "tenantfair_move", "acme", "--from=default", f"--to={target}", *arguments, stdout=out, stderr=err
    )
    return out.getvalue() + err.getvalue()


def test_unfinished_runs_limits_and_periodic_tasks_arrive_unchanged(east):
    extras = {"priority": 5, "pending_signals": ["%s\\\t'"], "failures": 2, "trace_context": "t"}
    extras["metadata"] = {"language": "fr"}
    made = {state: run_in(state, unique_key=state, **extras) for state in STATES if state != "claimed"}
    other = enqueue("other")
    with connection.cursor() as cursor:
        cursor.execute("UPDATE tenantfair_run SET state = 'null', args = '[1.10000000000000000001]'")
    periodic(kwargs={"a": None}, last_tick_at=LONG_AGO)
    policy.put_override("acme", 7)
    policy.configure("acme", weight=3, rate="5/m", burst=2)
    Partition.objects.filter(pk="acme").update(bucket_empty_at=LONG_AGO, isolation={"t.t": {}})
    limits = Partition.objects.filter(pk="acme").values(
        "max_active", "weight", "rate", "rate_micros", "burst", "bucket_empty_at", "paused", "isolation"
    )
    own = "tenant_id = 'acme' AND finished_at IS NULL"
    expected = stored("default", "run", own), stored("default", "periodictask"), limits.get()
    before = everything()

    assert move(dry_run=True) == MoveResult(runs=5, periodic_tasks=1)
    assert everything() == before
    assert move(actor="ada") == MoveResult(moved=True, runs=5, periodic_tasks=1)

    assert (stored(east, "run"), stored(east, "periodictask"), limits.using(east).get()) == expected
    assert (ids_on("default"), ids_on("default", "other"), PeriodicTask.objects.count()) == ([], [other], 0)
    assert [runs.get(made[state].run_id).state for state in FINISHED] == list(FINISHED)
    for alias in BOTH:
        entry = AuditEntry.objects.using(alias).get(action="move_finished")
        assert (entry.actor, entry.before) == ("ada", {"database": "default"})
        assert entry.after == {"database": east, "runs": 5}
    before = stored(east, "run"), AuditEntry.objects.count()
    assert move() == move(dry_run=True) == MoveResult(moved=True)
    assert (stored(east, "run"), AuditEntry.objects.count()) == before


def test_the_target_waits_for_running_work_and_gets_what_comes_back(east):
    ids = [enqueue() for _ in range(4)]
    done, retried, yielded = claim("default")

    assert move() == MoveResult(held=True, runs=1, running=3)

    assert claim(east) == []
    assert (findings("default"), findings(east)) == ({"left_behind"}, {"move_unfinished"})
    assert "move from the database 'default' has not finished" in str(runs.explain(ids[3])).replace('"', "'")
    complete([done], "default")
    error = {"exception_class_path": "builtins.OSError", "traceback": ""}
    outcomes = [runs.Retry(lease=retried, error=error, delay=timedelta(0)), runs.Yielded(lease=yielded)]
    runs.finish(outcomes, using="default")
    assert claim("default") == []
    assert move() == MoveResult(moved=True, runs=2)
    assert {lease.run_id for lease in claim(east)} == set(ids[1:])
    assert runs.explain_tenant("acme", using="default").moved_to == east


def test_a_lease_stays_with_its_database_when_the_map_changes(east):
    run_id = enqueue()
    (lease,) = claim("default")
    move()
    PLACED["acme"] = east

    saved = lease._replace(checkpoint_seq=runs.checkpoint(lease, "half"))
    runs.finish([runs.Completed(lease=saved, result=None)])

    assert runs.get(run_id).state == "completed"


def test_the_target_is_not_released_while_the_source_has_a_lease(east):
    enqueue()
    claim("default")
    move()

    assert not holds.release(Route("acme", "default", east))
    assert partition(east).moving_from == "default"


def test_a_lease_that_an_outage_may_have_aged_counts_as_running(east):
    run = run_in("claimed")
    worker_status(worker_id=run.claimed_by, seen_at=run.claimed_at)

    assert move() == MoveResult(held=True, running=1)


@pytest.mark.parametrize("recovery", ["automatic", "manual"])
def test_an_expired_lease_moves_only_if_a_claim_could_take_it_over(east, recovery):
    Policy.objects.update(lease_recovery=recovery)
    lease = lease_of(run_in("claimed"))

    result = move()

    if recovery == "manual":
        assert result == MoveResult(held=True, running=1)
    else:
        assert result == MoveResult(moved=True, runs=1)
        complete([lease], "default")
        assert [(taken.run_id, taken.attempt) for taken in claim(east)] == [(lease.run_id, 2)]


def test_a_run_that_has_a_slot_does_not_add_it_to_those_of_a_live_target(east):
    run_in("ready")
    for _ in range(3):
        enqueue(using=east)
    assert len(claim(east)) == 3

    assert move().moved

    assert claim(east) == []


def test_late_runs_never_start_on_the_source_and_are_forwarded(east):
    failed = run_in("failed", tenant_id="idle")
    assert move("idle").moved
    Partition.objects.update(paused=False)

    late = enqueue("idle")
    runs.retry(failed.run_id)

    assert claim("default") == []
    forward()
    assert {lease.run_id for lease in claim(east)} == {late, failed.run_id}


def test_edits_of_limits_are_kept_on_either_side_or_refused(east):
    policy.configure("acme", weight=2, burst=2)
    policy.pause("acme")
    assert move(hold_only=True) == MoveResult(held=True)
    enqueue(using=east)

    policy.configure("acme", weight=4)
    policy.configure("acme", burst=9, using=east)
    assert policy.resume("acme", using=east).paused
    assert claim(east) == []
    with pytest.raises(InvalidOption, match="cannot join"):
        policy.configure("member", parent="acme", using=east)
    assert move().moved

    assert (partition(east).weight, partition(east).burst, len(claim(east))) == (4, 9, 1)
    before = everything()
    for edit in (policy.resume, policy.reset_override, partial(policy.put_override, cap=1)):
        with pytest.raises(TenantMoved):
            edit("acme", using="default")
    assert everything() == before


def test_a_paused_tenant_stays_paused_and_can_move_back(east):
    policy.put_override("acme", 9)
    policy.pause("acme")
    run_id = enqueue()
    move()
    assert claim(east) == []
    policy.resume("acme", using=east)
    policy.reset_override("acme", using=east)

    assert move(source=east, target="default").moved

    assert partition("default").max_active is None
    assert [lease.run_id for lease in claim("default")] == [run_id]


def test_a_move_stops_when_another_reverses_it(east):
    run_id = enqueue()
    reversals = [lambda: move(source=east, target="default")]

    with pytest.raises(MoveRefused, match="reversed"):
        move(progress=lambda result: reversals and reversals.pop()())

    assert partition(east).moved_to == "default"
    assert [lease.run_id for lease in claim("default")] == [run_id]


@pytest.mark.parametrize("is_late", [False, True])
def test_a_run_waits_on_the_source_while_its_key_is_taken_on_the_target(east, is_late):
    keyed, plain = enqueue(unique_key="k"), enqueue()
    if is_late:
        move_until("_deliver")
    holder = enqueue(using=east, unique_key="k")

    result = move()

    assert (result.moved, result.held, result.runs, ids_on("default")) == (False, False, 1, [keyed])
    assert result.key_taken
    leases = claim(east)
    assert {lease.run_id for lease in leases} == {plain, holder}
    complete(leases, east)
    forward()
    assert (ids_on("default"), runs.get(keyed, using=east).unique_key) == ([], "k")


@pytest.mark.parametrize("obstacle", ["key_taken", "protected"])
def test_an_expired_lease_that_has_to_stay_does_not_hold_the_tenant(east, obstacle):
    stays = enqueue(unique_key="k")
    (lease,) = claim("default")
    assert move() == MoveResult(held=True, running=1)
    other = enqueue(using=east, unique_key="k" if obstacle == "key_taken" else None)
    Run.objects.update(claimed_at=F("claimed_at") - timedelta(hours=1))

    with host_table() as cursor:
        if obstacle == "protected":
            cursor.execute("INSERT INTO report VALUES (%s)", [stays])
        assert move() == MoveResult(**{obstacle: 1})

    complete([lease], "default")  # its former worker can write no more
    leases = claim(east)
    assert [each.run_id for each in leases] == [other]
    complete(leases, east)
    forward()
    assert [(each.run_id, each.attempt) for each in claim(east)] == [(stays, 2)]


def test_a_foreign_key_is_refused_and_never_cascades(east):
    with host_table() as cursor:

        def refer(run_id):
            cursor.execute("INSERT INTO report VALUES (%s)", [run_id])

        def clear():
            cursor.execute("DELETE FROM report")
            assert cursor.rowcount == 1

        refer(first := enqueue())
        before = everything()
        with pytest.raises(MoveRefused, match="rows of report"):
            move()
        assert everything() == before
        clear()

        move_until("_delete")
        refer(first)
        with pytest.raises(MoveRefused, match="rows of report"):
            move()
        clear()

        refer(late := enqueue())
        assert move() == MoveResult(runs=1, protected=1)
        clear()
        assert move().moved
    assert ids_on(east) == [first, late]


def test_a_locked_run_is_not_overtaken(east, monkeypatch):
    monkeypatch.setattr(transfer, "SHIPMENT_SIZE", 1)
    ids = [enqueue(), enqueue()]
    with sessions() as connect, (other := connect()).transaction():
        other.execute("SELECT id FROM tenantfair_run WHERE run_id = %s FOR UPDATE", [ids[0]])
        assert move() == MoveResult(held=True)

    assert move().moved
    assert ids_on(east) == ids


@pytest.mark.parametrize("is_switched", [False, True])
def test_removing_a_moved_tenant_leaves_nothing_on_either_database(east, is_switched):
    run_in("completed")
    enqueue()
    periodic()
    move()
    enqueue()
    PLACED.update({"acme": east} if is_switched else {})

    result = runs.remove_tenant("acme", timeout=0)

    assert result == runs.RemovalResult(removed=True, cancelled=2, deleted=3, periodic_tasks=1)
    assert not any(model.objects.using(alias).exists() for model in (Partition, Run) for alias in BOTH)


def test_removing_a_tenant_from_its_former_database_leaves_it_on_the_new_one(east):
    run_id = enqueue()
    move()

    assert runs.remove_tenant("acme", using="default") == runs.RemovalResult(removed=True, remains_on=east)

    assert [lease.run_id for lease in claim(east)] == [run_id]


@pytest.mark.slow
def test_a_tenant_moves_on_and_only_from_where_it_is(east, settings):
    with cloned_domain("west") as west:
        also_listed(settings, west)
        policy.synchronize(west)
        policy.put_override("acme", 2)
        with pytest.raises(MoveRefused, match="is on 'default'"):
            move(source=east, target=west)
        move(hold_only=True)
        with pytest.raises(MoveRefused, match="finish that first"):
            move(source=east, target=west)
        with pytest.raises(MoveRefused, match="finish or undo that first"):
            move(target=west)
        move()
        with pytest.raises(MoveRefused, match="has moved from"):
            move(target=west)
        with pytest.raises(MoveRefused, match="is on"):
            move(source=west, target="default")
        assert move(source=east, target=west).moved
        run_id = enqueue()

        forward()

        assert [lease.run_id for lease in claim(west)] == [run_id]


@pytest.mark.slow
def test_the_hold_of_a_killed_move_does_not_outlast_a_move_elsewhere(east, settings):
    with cloned_domain("west") as west:
        also_listed(settings, west)
        run_id = enqueue()
        move(hold_only=True)
        Partition.objects.update(move_state=None)  # as if only the target had committed
        assert move(target=west).moved

        assert move(source=west, target=east).moved

        assert [lease.run_id for lease in claim(east)] == [run_id]


def test_a_move_that_cannot_work_writes_nothing(east, settings):
    enqueue()
    policy.configure("member", parent="group")
    before = everything()

    def refused(error, *arguments, **options):
        with pytest.raises(error):
            move(*arguments, **options)

    refused(MoveRefused, "member")
    refused(MoveRefused, "group")
    refused(InvalidTenant, None)
    refused(InvalidRun, timeout=-1)
    refused(InvalidOption, target="default")
    refused(UnknownDatabase, target="nowhere")
    with transaction.atomic():
        refused(MoveRefused)
    with override_settings(
        TASKS={"default": settings.TASKS["default"] | {"OPTIONS": {"database": "default"}}}
    ):
        refused(MoveRefused)
    with scratch_alias("twin") as twin:
        also_listed(settings, twin)
        refused(SchemaMismatch, target=twin)
        connections[twin].close()
        connections[twin].settings_dict["OPTIONS"] = deepcopy(connection.settings_dict["OPTIONS"])
        connections[twin].connect()
        with pytest.raises(MoveRefused, match="same tables"):
            move(target=twin)
        settings.TENANTFAIR = settings.TENANTFAIR | {"DATABASES": list(BOTH)}
    assert everything() == before

    enqueue("e", using=east)
    claim(east)
    Policy.objects.using(east).update(admission_mode="legacy")
    before = everything()
    refused(InactiveEngine)
    assert everything() == before


def test_a_database_on_which_no_worker_has_started_is_initialised(east):
    for alias in BOTH:
        Policy.objects.using(alias).all()._raw_delete(alias)
        policy.boot.restore_policy_row(using=alias)
    ids = [enqueue() for _ in range(4)]
    before = everything()

    assert "would move" in command("--dry-run", target=east)
    assert (everything(), policy.get_default(using=east).cap) == (before, None)
    assert "moved" in command(target=east)

    assert ([lease.run_id for lease in claim(east)], claim("default")) == (ids[:3], [])


def test_a_move_works_inside_a_test_case(east):
    with ExitStack() as stack:
        for alias in BOTH:
            stack.enter_context(transaction.atomic(using=alias))
            connections[alias].atomic_blocks[-1]._from_testcase = True
            stack.callback(transaction.set_rollback, True, using=alias)
        first = enqueue()
        assert move().moved
        late = enqueue()

        assert [outcome.lease.run_id for outcome in drain()] == [first, late]


@pytest.mark.parametrize("setting", ["off", "local", "remote_apply"])
def test_each_step_is_durable_before_the_next(east, setting):
    with connections[east].cursor() as cursor:
        cursor.execute(f"SET synchronous_commit = {setting}")
        with transaction_on(east):
            cursor.execute("SHOW synchronous_commit")
            (found,) = cursor.fetchone()
        cursor.execute("RESET synchronous_commit")

    assert found == ("remote_apply" if setting == "remote_apply" else "on")


def test_bulk_actions_reach_the_runs_on_every_database_that_the_tenant_was_on(east):
    failed = [run_in("failed").run_id, run_in("failed").run_id]
    enqueue()
    move()
    PLACED["acme"] = east

    assert runs.retry_many(tenant_id="acme", using=east).matched == 0
    assert runs.retry_many(tenant_id="acme").changed == 2
    assert ids_on("default") == failed
    with down("default"), pytest.raises(DatabasesUnavailable):
        runs.cancel_many(tenant_id="acme")
    assert ids_on(east) == []
    call_command("tenantfair_cancel", "--tenant=acme", "--noinput", stdout=StringIO(), stderr=StringIO())
    assert ids_on("default") == []


@pytest.mark.slow
def test_the_command_says_what_it_did_and_what_is_left(east):
    enqueue()
    leases = claim("default")
    enqueue()

    assert "2 runs and 0 periodic tasks; wait for 1 running" in command("--dry-run", target=east)
    assert "switch the map" in command("--hold-only", target=east)
    with pytest.raises(CommandError, match="1 run still running on default") as waiting:
        command("--timeout=0", target=east)
    complete(leases, "default")
    assert "does not name scratch_east" in command("--actor=ada", target=east)
    PLACED["acme"] = east
    assert json.loads(command("--format=json", target=east))["moved"]
    with pytest.raises(CommandError) as unknown:
        command(target="nowhere")

    assert (waiting.value.returncode, unknown.value.returncode) == (1, 78)
    assert AuditEntry.objects.using(east).get(action="move_finished").actor == "ada"
