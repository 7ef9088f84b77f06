"""An unfinished batch moves with all its runs, and its next stage starts once, on the target."""

from contextlib import contextmanager, suppress
from datetime import timedelta
from itertools import count
from uuid import UUID, uuid4

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from tenantfair import policy, runs
from tenantfair.db import Database
from tenantfair.doctor.batches import miscounts
from tenantfair.exceptions import MoveRefused, RunBusy, RunExists
from tenantfair.models import Batch, Run
from tenantfair.moving import MoveResult, batches, forwarding, transfer
from tenantfair.moving.route import Route
from tenantfair.runs import NewRun
from tenantfair.runs.actions import removal
from tenantfair.runs.states import IS_CLAIMED, IS_UNCLAIMED
from tenantfair.testing import drain
from tests.moving.support import (
    BOTH,
    Killed,
    claim,
    complete,
    findings,
    forward,
    killed_at,
    move,
    move_until,
    periodic,
)
from tests.runs.batches.support import ERROR, batch_of, collect, facts, named, spread
from tests.support.db.many_databases import EAST, PLACED
from tests.support.factories import LONG_AGO

NOW = timedelta(0)


@pytest.fixture(autouse=True)
def _small_shipments(east, monkeypatch):
    monkeypatch.setattr(transfer, "SHIPMENT_SIZE", 2)
    for alias in BOTH:
        policy.synchronize(alias)


def on(alias, tenant="acme"):
    """Return the names of a tenant's runs on one database."""
    found = Run.objects.using(alias).filter(scope_key=tenant).order_by("pk")
    return [args[0] for args in found.values_list("args", flat=True)]


def members(batch_id):
    return [run.args[0] for run in runs.batch_runs(batch_id)]


def id_of(batch_id, name):
    return next(run.run_id for run in runs.batch_runs(batch_id) if run.args == [name])


def finish_next(alias="default", *, fails=False):
    (lease,) = claim(alias, 1)
    outcome = runs.Failed(lease=lease, error=ERROR) if fails else runs.Completed(lease=lease, result=1)
    runs.finish([outcome], using=alias)


def forward_one_shipment():
    next(counts for counts in transfer.send_runs(Route("acme", "default", EAST), IS_UNCLAIMED) if counts.runs)


@pytest.fixture
def halfway():
    """A batch from a process with the old map. Its members a and b can start on the target already."""
    move()
    batch_id = batch_of(*"abcde")
    forward_one_shipment()
    assert (on(EAST), on("default")) == ([*"ab"], [*"cde"])
    return batch_id


@contextmanager
def referred_to(table, column, kind, key):
    Database("default").raw(f"CREATE TABLE host_note (key {kind} REFERENCES {table} ({column}))")
    try:
        Database("default").raw("INSERT INTO host_note VALUES (%s)", [key])
        yield
    finally:
        Database("default").raw("DROP TABLE host_note")


def assert_sound():
    for alias in BOTH:
        assert miscounts(Database(alias)) == []
        assert not Batch.objects.using(alias).exclude(moving_to=None).exists()
        assert forwarding.pending(alias) == []


@pytest.mark.slow
def test_an_open_batch_takes_its_finished_members_along_and_an_ended_one_stays():
    ended = batch_of("x", then=[])
    finish_next()
    batch_id = batch_of(*"abcde", then=[NewRun(task=collect)])
    finish_next()

    assert move(dry_run=True).runs == 5
    assert move() == MoveResult(moved=True, runs=5)

    assert (on("default"), members(batch_id), members(ended)) == (["x"], [*"abcde"], ["x"])
    assert facts(batch_id) == ("open", 0, 4, 1, 0, 0)
    drain()
    (last,) = runs.batch_runs(batch_id, stage=1, using=EAST)
    assert last.result == [1, *([[name], {}] for name in "bcde")]
    assert facts(batch_id) == ("completed", 1, 0, 6, 0, 0)
    assert_sound()


@pytest.mark.slow
@pytest.mark.parametrize("is_held", [True, False], ids=["move", "forwarding"])
def test_a_batch_survives_a_kill_at_each_commit(is_held):
    for point in count():
        tenant = f"t{point}"
        if not is_held:
            move(tenant)
        batch_id = batch_of(*"abc", tenant_id=tenant)
        if is_held:
            finish_next()
            running = claim("default", 1)
            assert move(tenant).running == 1
            complete(running, "default")
        is_killed = True
        with suppress(Killed), killed_at(point):
            move(tenant) if is_held else forward()
            is_killed = False

        assert members(batch_id) == [*"abc"]
        assert runs.get_batch(batch_id).total == 3
        complete(claim(EAST), EAST)
        assert move(tenant).moved
        while leases := claim(EAST):
            complete(leases, EAST)

        assert (on("default", tenant), on(EAST, tenant)) == ([], [*"abc", "next"])
        assert facts(batch_id) == ("completed", 1, 0, 4, 0, 0)
        if not is_killed:
            break
    assert Batch.objects.using(EAST).count() > 12
    assert_sound()


def test_a_batch_stays_whole_while_a_member_runs():
    batch_id = batch_of(*"abc")
    (lease,) = claim("default", 1)

    assert move() == MoveResult(held=True, running=1)
    runs.enqueue_many([named("d")], batch_id=batch_id)
    assert on(EAST) == []

    complete([lease], "default")
    assert move().moved
    assert facts(batch_id) == ("open", 0, 3, 1, 0, 0)


def test_a_stage_that_the_last_running_member_starts_on_the_source_moves():
    batch_id = batch_of("a")
    leases = claim("default")
    move()
    complete(leases, "default")

    assert move().moved
    assert (on(EAST), facts(batch_id)) == (["a", "next"], ("open", 1, 1, 1, 0, 0))


@pytest.mark.slow
def test_poisoned_and_sleeping_members_and_expired_leases_move():
    batch_id = runs.enqueue_batch(
        [named("poisoned"), named("expired"), named("later", run_after=timedelta(days=1))], tenant_id="acme"
    )
    assert len(claim("default")) == 2
    Run.objects.exclude(claim_token=None).update(claimed_at=LONG_AGO)
    Run.objects.filter(args=["poisoned"]).update(
        claim_token=None, claimed_at=None, tenant_admitted_at=None, poisoned_at=LONG_AGO, poison_reason="x"
    )

    assert move().moved

    assert [run.state for run in runs.batch_runs(batch_id)] == ["poisoned", "ready", "scheduled"]
    assert runs.cancel_batch(batch_id).changed == 3
    assert facts(batch_id) == ("cancelled", 0, 0, 0, 0, 3)


@pytest.mark.slow
@pytest.mark.parametrize("order", [1, -1])
def test_no_stage_starts_while_members_are_still_on_the_source(halfway, settings, order):
    settings.TENANTFAIR = settings.TENANTFAIR | {"DATABASES": list(BOTH[::order])}
    complete(claim(EAST), EAST)

    assert on(EAST) == [*"ab"]
    assert facts(halfway) == ("open", 0, 5, 0, 0, 0)
    assert members(halfway) == [*"abcde"]
    assert runs.prune(older_than=NOW).deleted == 0
    assert runs.status(halfway, tenant_id="acme").total == 5
    assert (findings("default") | findings(EAST)) - {"tenant_misplaced"} == {"left_behind"}
    forward()
    assert facts(halfway) == ("open", 0, 3, 2, 0, 0)


def test_the_stage_starts_on_arrival_if_the_members_on_the_source_were_cancelled():
    move()
    batch_id = batch_of(*"abc", allow_failures=True)
    forward_one_shipment()
    complete(claim(EAST), EAST)
    runs.cancel(id_of(batch_id, "c"))

    forward()

    assert (on(EAST), facts(batch_id)) == ([*"abc", "next"], ("open", 1, 1, 2, 0, 1))
    assert_sound()


@pytest.mark.slow
def test_a_member_on_the_target_adds_members_and_reads_all_others_during_the_handover():
    move()
    first = [NewRun(task=spread, args=["added"]), NewRun(task=collect)]
    batch_id = runs.enqueue_batch([*first, named("c")], then=[named("next")], tenant_id="acme")
    forward_one_shipment()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(forwarding, "pending", lambda alias: [])
        assert [len(outcome.result or ()) for outcome in drain(using=EAST)] == [0, 4, 2]
    drain()

    assert facts(batch_id) == ("completed", 1, 0, 5, 0, 0)


def test_no_member_is_added_behind_a_batch_that_leaves():
    batch_id = batch_of("a")
    move_until("_deliver")
    with pytest.raises(RunBusy):
        runs.enqueue_many([named("late")], batch_id=batch_id)
    assert move().moved
    runs.enqueue_many([named("b")], batch_id=batch_id)
    assert (on("default"), on(EAST)) == ([], ["a", "b"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "cancel", [runs.cancel_batch, lambda _: runs.cancel_many(tenant_id="acme")], ids=["batch", "tenant"]
)
def test_a_batch_is_cancelled_during_its_handover(halfway, cancel):
    cancel(halfway)
    forward()

    assert (on(EAST), facts(halfway)) == ([*"abcde"], ("cancelled", 0, 0, 0, 0, 5))
    assert_sound()


def test_a_batch_cannot_be_retried_by_halves(halfway):
    with pytest.raises(RunBusy):
        runs.retry_batch(halfway)


def test_a_reader_that_a_move_overtakes_misses_and_repeats_no_member(monkeypatch):
    monkeypatch.setattr("tenantfair.runs.batches.reading._PAGE_ROWS", 2)
    reader = runs.batch_runs(batch_of(*"abcde"))
    first = next(reader)

    assert move().moved

    assert [run.args[0] for run in (first, *reader)] == [*"abcde"]


def test_a_reader_tells_apart_ids_that_overlap_when_packed(monkeypatch):
    monkeypatch.setattr("tenantfair.runs.batches.reading._BUCKETS", 1)
    ids = [UUID(int=1), UUID(int=2), UUID(int=256)]
    batch_id = runs.enqueue_batch([named("a", run_id=each) for each in ids], tenant_id="acme")
    move_until("_delete")

    assert [run.run_id for run in runs.batch_runs(batch_id)] == ids


@pytest.mark.slow
@pytest.mark.parametrize("step", ["_freeze_members", "_deliver", "_delete"])
def test_a_killed_move_of_a_batch_can_be_reversed(step):
    batch_id = batch_of(*"abcde")
    finish_next()
    move_until(step)

    assert move(source=EAST, target="default").moved

    assert (on("default"), on(EAST), facts(batch_id)) == ([*"abcde"], [], ("open", 0, 4, 1, 0, 0))
    drain()
    assert facts(batch_id) == ("completed", 1, 0, 6, 0, 0)
    assert_sound()


@pytest.mark.slow
def test_a_failed_batch_follows_its_tenant_when_it_is_retried():
    batch_id = batch_of(*"abc")
    finish_next(fails=True)
    drain()
    assert move() == MoveResult(moved=True)

    assert runs.retry_batch(batch_id).changed == 1
    drain()

    assert (on("default"), on(EAST)) == ([], [*"abc", "report", "next"])
    assert facts(batch_id) == ("completed", 1, 0, 4, 0, 0)
    assert_sound()


def test_a_failed_batch_moves_with_its_unfinished_report_and_reports_once():
    batch_id = batch_of(*"abc")
    for fails in (True, False, False):
        finish_next(fails=fails)

    assert move().moved

    assert (on(EAST), facts(batch_id)) == ([*"abc", "report"], ("failed", 0, 0, 2, 1, 0))
    assert_sound()


@pytest.mark.slow
def test_a_failed_member_is_retried_on_the_target_before_the_rest_has_arrived():
    batch_id = batch_of(*"abc")
    for fails in (True, False, False):
        finish_next(fails=fails)
    move_until("_delete")

    runs.retry(id_of(batch_id, "a"))

    assert move().moved
    assert facts(batch_id) == ("open", 0, 1, 2, 0, 0)
    assert_sound()


@pytest.mark.parametrize("first", ["", "a"])
def test_a_batch_that_is_enqueued_ahead_of_the_move_goes_to_the_tenant(first):
    policy.put_override("acme", 1)
    PLACED["acme"] = EAST
    batch_id = batch_of(*first)

    drain()

    assert (on("default"), on(EAST), facts(batch_id)[0]) == ([*first, "next"], [], "completed")


@pytest.mark.slow
def test_small_batches_share_shipments(monkeypatch):
    monkeypatch.setattr(transfer, "SHIPMENT_SIZE", 4)
    ids = [batch_of(*names) for names in ("a", "bc", "def", "g", "h")]
    seen = []

    assert move(progress=lambda result: seen.append(result.runs)).moved

    assert sorted(set(seen)) == [0, 4, 7, 8]
    assert [facts(each)[2] for each in ids] == [1, 2, 3, 1, 1]
    assert_sound()


@pytest.mark.slow
@pytest.mark.parametrize("table", ["tenantfair_run", "tenantfair_batch"])
def test_a_foreign_key_keeps_a_batch_whole_on_the_source(table):
    batch_id = batch_of(*"ab")
    finish_next()
    finished = Run.objects.get(args=["a"]).pk
    key = ("id", "bigint", finished) if table == "tenantfair_run" else ("batch_id", "uuid", batch_id)
    with referred_to(table, *key), pytest.raises(MoveRefused, match="host_note"):
        move()

    move_until("send_runs")
    batch_of("other")
    with referred_to(table, *key):
        assert move() == MoveResult(runs=1, protected=1)
    assert (on("default"), forward(), on(EAST)) == ([*"ab"], 2, ["other", *"ab"])


def test_a_batch_whose_id_is_taken_on_the_target_stays():
    move()
    batch_id = batch_of("theirs", tenant_id="globex", batch_id=uuid4(), using=EAST)
    with pytest.raises(RunExists):
        batch_of("a", batch_id=batch_id)
    Batch.objects.create(batch_id=batch_id, scope_key="acme")
    runs.enqueue_many([named("a")], batch_id=batch_id, using="default")

    assert move() == MoveResult(key_taken=1)
    assert (on("default"), Batch.objects.using(EAST).get().unfinished) == (["a"], 1)


@pytest.mark.slow
def test_a_member_whose_id_is_taken_on_the_target_keeps_its_batch_open():
    run_id = runs.enqueue_many([named("theirs", tenant_id="globex")], using=EAST)[0]
    batch_id = runs.enqueue_batch(
        [named("a"), named("b", run_id=run_id)], then=[named("next")], tenant_id="acme"
    )

    assert move() == MoveResult(runs=1, key_taken=1)
    complete(claim(EAST), EAST)
    assert on(EAST) == ["a"]

    runs.prune(older_than=NOW)
    drain()
    assert facts(batch_id) == ("completed", 1, 0, 3, 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("step", ["_deliver", "_delete"])
def test_a_tenant_is_removed_with_a_half_moved_batch(step):
    batch_of(*"abcde")
    move_until(step)

    assert not runs.remove_tenant("acme", timeout=0, using="default").removed
    assert runs.remove_tenant("acme", timeout=0).removed

    assert [(on(alias), Batch.objects.using(alias).count()) for alias in BOTH] == [([], 0)] * 2
    assert_sound()


@pytest.mark.parametrize("size", [1, 2, 10])
def test_a_refused_member_holds_back_no_other_batch(monkeypatch, size):
    monkeypatch.setattr(transfer, "SHIPMENT_SIZE", size)
    run_id = runs.enqueue_many([named("theirs", tenant_id="globex")], using=EAST)[0]
    stuck = runs.enqueue_batch([named("x", run_id=run_id)], tenant_id="acme", batch_id=UUID(int=1))
    healthy = batch_of(*"abc")

    assert move() == MoveResult(runs=3, key_taken=1)
    complete(claim(EAST), EAST)

    assert (facts(healthy), Batch.objects.get().pk) == (("open", 1, 1, 3, 0, 0), stuck)


@pytest.mark.parametrize("step", ["_stop_starts", "_cancel"])
def test_a_removal_from_the_source_leaves_a_handover_that_begins_meanwhile(monkeypatch, step):
    move()
    batch_id, proceed = batch_of(*"abc"), getattr(removal._Removal, step)

    def forward_first(*arguments):
        forward_one_shipment()
        proceed(*arguments)

    monkeypatch.setattr(removal._Removal, step, forward_first)
    assert not runs.remove_tenant("acme", timeout=0, using="default").removed
    forward()

    assert (on(EAST), runs.get_batch(batch_id).total) == ([*"abc"], 3)
    assert_sound()


@pytest.mark.parametrize("whole_tenant", [False, True])
def test_a_failed_batch_stays_failed_during_its_handover(whole_tenant):
    batch_id = batch_of(*"abc")
    for fails in (True, False, False):
        finish_next(fails=fails)
    ended = runs.get_batch(batch_id)
    move_until("_delete")

    if whole_tenant:
        runs.cancel_many(tenant_id="acme")
    else:
        with pytest.raises(RunBusy):
            runs.cancel_batch(batch_id)

    assert move().moved
    assert runs.get_batch(batch_id, using=EAST) == ended


def test_a_move_does_not_retry_a_refused_stage():
    batch_id = batch_of("a")
    Database("default").raw("""ALTER TABLE tenantfair_run ADD CONSTRAINT host CHECK (args <> '["next"]')""")
    try:
        finish_next()
    finally:
        Database("default").raw("ALTER TABLE tenantfair_run DROP CONSTRAINT host")

    assert move().moved

    assert (on(EAST), runs.get_batch(batch_id).stage_error) == (["a", "report"], "23514")


@pytest.mark.slow
def test_a_large_backlog_delays_no_other_tenant(monkeypatch):
    for tenant in ("acme", "globex", "late"):
        move(tenant)
    batch_of(*map(str, range(12)))
    runs.enqueue_many([named("globex", tenant_id="globex")], using="default")
    routes = sorted(forwarding.pending("default"), key=lambda route: route.tenant)
    runs.enqueue_many([named("late", tenant_id="late")], using="default")
    monkeypatch.setattr(forwarding, "_TURN", 4)

    assert forwarding.forward(routes) == 14

    arrived = Run.objects.using(EAST).order_by("pk").values_list("scope_key", flat=True)
    assert list(arrived)[-6:] == ["acme"] * 6


def test_the_members_are_not_listed_if_no_foreign_key_can_refer_to_them():
    batch_id = batch_of("a")
    with CaptureQueriesContext(connection) as queries:
        assert batches.referring_tables(Route("acme", "default", EAST), [batch_id]) == {}
    assert not [query for query in queries if 'FROM "tenantfair_run"' in query["sql"]]


@pytest.mark.parametrize("is_idle", [False, True])
def test_a_tenant_has_not_moved_on_while_a_batch_is_still_arriving(is_idle):
    batch_id = batch_of("a")
    if is_idle:
        runs.cancel_batch(batch_id)
    Batch.objects.update(moving_from="west", moving_to="default")

    assert move() == MoveResult(key_taken=1)


@pytest.mark.parametrize("then", ["expires", "is retried"])
def test_a_worker_that_comes_back_during_the_copy_keeps_no_batch_behind(then):
    batch_of(*"abc")
    (lease,) = claim("default", 1)
    periodic()
    claimed = Run.objects.filter(IS_CLAIMED)
    claimed.update(claimed_at=LONG_AGO)
    reports = count(1)

    def come_back(result):
        if next(reports) == 2:  # this one follows the count of running work
            runs.heartbeat([lease], using="default")
        elif result.periodic_tasks and then == "expires":
            claimed.update(claimed_at=LONG_AGO)
        elif result.periodic_tasks:
            runs.finish([runs.Retry(lease=lease, error=ERROR, delay=NOW)], using="default")

    assert move(progress=come_back) == MoveResult(moved=True, runs=3, periodic_tasks=1)
    assert (on("default"), on(EAST)) == ([], list("abc"))
