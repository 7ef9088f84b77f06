"""An enqueue above its tenant's quota raises, writes nothing, and leaves the transaction usable."""

import pickle
import uuid
from contextlib import suppress
from datetime import timedelta

import pytest
from django.db import IntegrityError, ProgrammingError, connection, transaction
from django.db.backends.postgresql.base import ServerBindingCursor
from django.test.utils import CaptureQueriesContext

from tenantfair import metrics, policy, runs, testing
from tenantfair.backend import for_tenant, task_options
from tenantfair.compat import task
from tenantfair.exceptions import BacklogFull, InactiveEngine, InvalidOption, RunExists
from tenantfair.models import AuditEntry, Batch, Partition, Run
from tenantfair.runs import NewRun
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.factories import FINISHED, STATES, policy_in_force, run_in
from tests.support.metrics import reset_metrics
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db

WAYS = {
    "one": lambda tenant: runs.enqueue(echo, tenant_id=tenant),
    "many": lambda tenant: runs.enqueue_many([NewRun(task=echo, tenant_id=tenant)]),
    "keyed": lambda tenant: runs.enqueue(echo, tenant_id=tenant, unique_key=uuid.uuid4()),
    "django.tasks": lambda tenant: for_tenant(echo, tenant).enqueue(),
}
every_way = pytest.mark.parametrize("enqueue", WAYS.values(), ids=WAYS)


@task_options(retry_limit=0)
@task
def spawn():
    runs.enqueue(echo, tenant_id="acme")


@task_options(unique_key=lambda key: key, debounce=5)
@task
def debounced(key):
    return None


@pytest.fixture(autouse=True)
def _policy(db):
    policy_in_force()


def default_quota(settings, quota):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "DEFAULT_MAX_BACKLOG": quota}


def many(number, tenant="acme", **options):
    return [NewRun(task=echo, tenant_id=tenant, **options) for _ in range(number)]


def room(tenant="acme", most=20):
    """Return how many runs the tenant can enqueue, and leave none of them."""
    accepted = []
    with transaction.atomic():
        with suppress(BacklogFull):
            while len(accepted) < most:
                accepted.append(runs.enqueue(echo, tenant_id=tenant))
        transaction.set_rollback(True)
    return len(accepted)


@every_way
@pytest.mark.parametrize("source", ["setting", "option"])
def test_an_enqueue_above_the_quota_is_refused(settings, enqueue, source):
    if source == "setting":
        default_quota(settings, 2)
    else:
        policy.configure("acme", max_backlog=2)
    enqueue("acme")
    enqueue("acme")

    with pytest.raises(BacklogFull) as refused:
        enqueue("acme")

    assert (refused.value.tenant_id, refused.value.max_backlog) == ("acme", 2)
    enqueue("globex")
    assert sorted(Run.objects.values_list("tenant_id", flat=True)) == ["acme", "acme", "globex"]


@pytest.mark.django_db(transaction=True)
@every_way
def test_committed_runs_count_and_a_transaction_commits_after_a_refusal(settings, enqueue):
    default_quota(settings, 2)
    enqueue("acme")
    with transaction.atomic():
        enqueue("acme")
        with pytest.raises(BacklogFull):
            enqueue("acme")
    with pytest.raises(BacklogFull):
        enqueue("acme")
    assert policy.inspect("acme").unfinished == Run.objects.count() == 2


@pytest.mark.parametrize("key", [None, "key"])
def test_many_runs_are_refused_together(key):
    policy.configure("acme", max_backlog=2)
    others = many(1, "globex", unique_key=key)
    with pytest.raises(BacklogFull):
        runs.enqueue_many(others + many(3))
    assert not Run.objects.exists()
    assert len(runs.enqueue_many(others + many(2))) == 3


def test_keyed_runs_are_counted_across_their_statements():
    policy.configure("acme", max_backlog=600)
    before = activity("tenantfair_run")["n_tup_ins"]
    with pytest.raises(BacklogFull):
        runs.enqueue_many(NewRun(task=echo, tenant_id="acme", unique_key=key) for key in range(601))
    assert activity("tenantfair_run")["n_tup_ins"] == before


@pytest.mark.parametrize(
    "enqueue",
    [*WAYS.values(), lambda tenant: runs.enqueue(debounced, args=["a"], tenant_id=tenant)],
    ids=[*WAYS, "debounced"],
)
def test_a_refusal_writes_no_row_that_vacuum_would_have_to_remove(settings, enqueue):
    default_quota(settings, 1)
    runs.enqueue(echo, tenant_id="acme")
    before = activity("tenantfair_run")["n_tup_ins"]
    with pytest.raises(BacklogFull):
        enqueue("acme")
    assert activity("tenantfair_run")["n_tup_ins"] == before


@pytest.mark.parametrize("state", STATES)
def test_every_unfinished_run_counts_even_one_from_before_the_quota(state):
    run_in(state)
    policy.configure("acme", max_backlog=3)
    assert room() == (3 if state in FINISHED else 2)


def test_the_count_follows_savepoints_cancels_and_folds(settings):
    default_quota(settings, 10)
    first, *_ = runs.enqueue_many(many(3))
    assert [room(), room()] == [7, 7]
    runs.enqueue(echo, tenant_id="acme")
    runs.cancel(first)
    assert room() == 7
    assert policy.inspect("acme").unfinished == 3
    assert room() == 7
    with connection.cursor() as cursor:
        cursor.execute("SET CONSTRAINTS ALL IMMEDIATE")
    runs.enqueue(echo, tenant_id="acme")
    assert room() == 6


def test_a_debounced_enqueue_counts_the_runs_of_its_own_transaction(settings):
    default_quota(settings, 3)
    runs.enqueue_many(many(3))
    with pytest.raises(BacklogFull):
        runs.enqueue(debounced, args=["a"], tenant_id="acme")


def test_a_transaction_that_can_take_no_more_marks_still_counts_its_own_runs(settings):
    default_quota(settings, 3)
    for number in range(64):
        runs.enqueue(debounced, args=["a"], tenant_id=f"other-{number}")
    runs.enqueue_many(many(3))
    with pytest.raises(BacklogFull):
        runs.enqueue_many(many(1))


def activity(table):
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT n_tup_ins, seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = %s",
            [table],
        )
        return dict(zip(("n_tup_ins", "read"), cursor.fetchone(), strict=True))


@pytest.mark.parametrize("tenant_of", [lambda number: "acme", str], ids=["one tenant", "many tenants"])
def test_the_check_reads_no_more_in_a_long_transaction(settings, tenant_of):
    default_quota(settings, 10_000)
    reads = []
    for start in range(0, 400, 100):
        before = activity("tenantfair_pending")["read"]
        for number in range(start, start + 100):
            runs.enqueue(echo, tenant_id=tenant_of(number))
        reads.append(activity("tenantfair_pending")["read"] - before)
    assert reads[3] <= reads[1] <= 100 * 12


@pytest.mark.parametrize(("way", "statements"), [("one", 1), ("many", 4), ("keyed", 3)])
@pytest.mark.parametrize("quota", [None, 5])
def test_only_the_mark_of_many_runs_needs_a_statement_of_its_own(settings, way, statements, quota):
    default_quota(settings, quota)
    with CaptureQueriesContext(connection) as captured:
        WAYS[way]("acme")
    assert len(captured) == statements + (way == "many" and quota is not None)


def test_a_tenant_can_have_a_higher_quota_or_none(settings):
    default_quota(settings, 2)
    for option, expected in ((5, 5), (policy.UNLIMITED, 20), (None, 2)):
        assert policy.configure("acme", max_backlog=option).max_backlog == option
        assert room() == expected
        assert policy.inspect("acme").max_backlog == (None if option == policy.UNLIMITED else expected)
    entries = AuditEntry.objects.filter(action="limits", after__has_key="max_backlog")
    changes = entries.order_by("pk").values_list("after", flat=True)
    assert list(changes) == [{"max_backlog": each} for each in (5, policy.UNLIMITED, None)]


@pytest.mark.parametrize("quota", [0, -1, 2**31, True, 1.0, "5"])
def test_a_quota_is_a_positive_integer(quota):
    with pytest.raises(InvalidOption, match="max_backlog"):
        policy.configure("acme", max_backlog=quota)
    assert not Partition.objects.exists()


def test_the_database_refuses_a_quota_below_one():
    with pytest.raises(IntegrityError, match="backlog quota"):
        Partition.objects.create(scope_key="acme", max_backlog=0)


def test_the_tenantless_scope_has_a_quota_like_any_other(settings):
    default_quota(settings, 1)
    runs.enqueue(echo, tenant_id=runs.TENANTLESS)
    with pytest.raises(BacklogFull) as refused:
        runs.enqueue_many(many(1, runs.TENANTLESS))
    assert (refused.value.tenant_id, room(runs.TENANTLESS)) == (None, 0)
    policy.configure(None, max_backlog=4)
    assert room(runs.TENANTLESS) == 3


def test_the_fifo_engine_has_the_default_quota(settings):
    settings.TENANTFAIR = {"TENANT_MODE": "none", "DEFAULT_MAX_BACKLOG": 2}
    policy_in_force(admission_mode="legacy")
    assert room(None) == 2
    with pytest.raises(InactiveEngine):
        policy.configure(None, max_backlog=5)


def test_a_parents_quota_is_for_its_own_runs():
    policy.configure("acme", max_backlog=2)
    policy.configure("member", parent="acme")
    runs.enqueue_many(many(5, "member"))
    assert (room("acme"), room("member")) == (2, 20)


def test_a_paused_tenant_fills_up_and_a_removed_one_loses_its_quota():
    policy.configure("acme", max_backlog=2)
    policy.pause("acme")
    assert room() == 2
    runs.remove_tenant("acme")
    assert room() == 20


def test_an_absorbed_enqueue_needs_no_room(settings):
    default_quota(settings, 2)
    holder = runs.enqueue(echo, tenant_id="acme", unique_key="a")
    ids = runs.enqueue_many(many(3, unique_key="a") + many(3, unique_key="b"))
    assert ids[:3] == [holder] * 3
    assert runs.enqueue(echo, tenant_id="acme", unique_key="a") == holder
    assert Run.objects.count() == 2


@pytest.mark.parametrize("key", [None, "key"])
def test_a_repeated_enqueue_learns_that_its_run_exists(settings, key):
    default_quota(settings, 1)
    run_id = runs.enqueue(echo, tenant_id="acme")
    with pytest.raises(RunExists):
        runs.enqueue(echo, tenant_id="acme", run_id=run_id, unique_key=key)
    with pytest.raises(RunExists):
        runs.enqueue_many(many(1) + many(1, run_id=run_id, unique_key=key))


def test_a_repeated_enqueue_of_a_batch_or_its_members_learns_that_they_exist(settings):
    default_quota(settings, 2)
    batch_id, added = runs.enqueue_batch(many(1)), many(1, run_id=uuid.uuid4())
    runs.enqueue_many(added, batch_id=batch_id)
    with pytest.raises(RunExists):
        runs.enqueue_many(added, batch_id=batch_id)
    with pytest.raises(RunExists):
        runs.enqueue_batch(many(1), batch_id=batch_id)


@pytest.mark.parametrize("as_stage", [False, True])
def test_a_batch_above_the_quota_leaves_nothing_although_its_first_chunk_fitted(
    settings, monkeypatch, as_stage
):
    monkeypatch.setattr("tenantfair.runs.enqueuing.batches._CHUNK_ROWS", 2)
    default_quota(settings, 4)
    members, then = ([], [many(5)]) if as_stage else (many(5), [many(1)])
    with pytest.raises(BacklogFull):
        runs.enqueue_batch(members, then=then)
    assert (Run.objects.count(), Batch.objects.count(), room()) == (0, 0, 4)

    batch_id = runs.enqueue_batch(many(3))
    with pytest.raises(BacklogFull):
        runs.enqueue_many(many(2), batch_id=batch_id)
    runs.enqueue_many(many(1), batch_id=batch_id)
    assert runs.get_batch(batch_id).total == 4


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("member", "followers"), [(echo, 3), (spawn, 1)], ids=["stage", "on_failure"])
def test_what_follows_in_a_batch_is_inserted_at_the_quota(settings, member, followers):
    default_quota(settings, 3)
    runs.enqueue_many(many(2, run_after=timedelta(days=1)))
    runs.enqueue_batch([NewRun(task=member, tenant_id="acme")], then=[many(3)], on_failure=many(1)[0])
    policy.configure("acme", max_backlog=1)
    testing.drain()
    assert Run.objects.filter(status="completed").exclude(batch_stage=0).count() == followers


@pytest.mark.django_db(transaction=True)
def test_the_follow_up_of_an_absorbed_enqueue_is_exempt(settings):
    default_quota(settings, 2)
    runs.enqueue(echo, tenant_id="acme", unique_key="key")
    runs.enqueue(echo, tenant_id="acme", run_after=timedelta(days=1))
    policy.configure("acme", max_backlog=1)
    with transaction.atomic():
        runs.enqueue(echo, tenant_id="acme", unique_key="key")
        in_django_thread(testing.drain).result(LONGEST_WAIT_SECONDS)
    testing.drain()
    assert Run.objects.filter(unique_key="key", status="completed").count() == 2


@pytest.mark.django_db(transaction=True)
def test_a_debounced_enqueue_needs_room_only_for_a_new_run(settings):
    default_quota(settings, 1)
    assert len({runs.enqueue(debounced, args=["a"], tenant_id="acme") for _ in range(3)}) == 1
    with pytest.raises(BacklogFull):
        runs.enqueue(debounced, args=["b"], tenant_id="acme")
    assert Run.objects.count() == 1


def test_a_role_without_rights_on_runs_learns_no_backlog():
    with connection.cursor() as cursor, pytest.raises(ProgrammingError, match="permission denied"):
        cursor.execute("CREATE ROLE stranger; SET LOCAL ROLE stranger; SELECT tenantfair_has_room('acme', 5)")


def test_an_enqueue_works_with_server_side_binding(settings, monkeypatch):
    monkeypatch.setattr(connection.connection, "cursor_factory", ServerBindingCursor)
    for quota in (None, policy.UNLIMITED, 11):
        default_quota(settings, quota)
        for enqueue in WAYS.values():
            with suppress(BacklogFull):
                enqueue("acme")
    runs.enqueue(echo, tenant_id=runs.TENANTLESS, run_after=timedelta(days=1), expires=5)
    assert Run.objects.count() == 12


def test_a_retry_is_exempt(settings):
    default_quota(settings, 1)
    failed = [run_in("failed").run_id for _ in range(3)]
    runs.enqueue(echo, tenant_id="acme")
    runs.retry(failed[0])
    runs.retry_many(tenant_id="acme", state="failed")
    assert policy.inspect("acme").unfinished == 4


@pytest.mark.parametrize(("quota", "state"), [(1, "failed"), (2, "completed")])
def test_a_task_that_enqueues_counts_itself_and_fails_as_by_any_error(settings, quota, state):
    default_quota(settings, quota)
    run_id = runs.enqueue(spawn, tenant_id="acme")
    testing.drain()
    assert runs.get(run_id).state == state
    assert room() == quota


def test_a_refusal_is_counted_and_its_message_names_no_tenant(settings):
    default_quota(settings, 1)
    reset_metrics()
    with pytest.raises(BacklogFull) as refused:
        runs.enqueue_many(many(2))
    assert "tenantfair_backlog_refusals_total 1" in metrics.render()
    copy = pickle.loads(pickle.dumps(refused.value))
    assert (copy.tenant_id, copy.max_backlog, str(copy)) == ("acme", 1, str(refused.value))
    assert "acme" not in repr(refused.value)


@task_options(retry_limit=0)
@task
def add_members(batch_id, number=3):
    runs.enqueue_many(many(number), batch_id=batch_id)


@pytest.mark.parametrize(("quota", "number", "total"), [(1, 3, 4), (1, 4, 1), (4, 7, 8), (4, 8, 1)])
def test_a_member_exceeds_the_quota_only_by_a_margin(settings, monkeypatch, quota, number, total):
    monkeypatch.setattr("tenantfair.runs.enqueuing.backlog._SMALLEST_MARGIN", 3)
    default_quota(settings, quota)
    batch_id = uuid.uuid4()
    adding = NewRun(task=add_members, args=[str(batch_id), number], tenant_id="acme")
    runs.enqueue_batch([adding], batch_id=batch_id)
    testing.drain()
    assert runs.get_batch(batch_id).total == total


def test_only_a_member_adds_to_its_batch_above_the_quota(settings):
    default_quota(settings, 2)
    batch_id = uuid.uuid4()
    adding = NewRun(task=add_members, args=[str(batch_id)], tenant_id="acme")
    (outsider,) = runs.enqueue_many([adding])
    runs.enqueue_batch([adding], batch_id=batch_id)
    testing.drain()
    assert "BacklogFull" in runs.get(outsider).errors[0]["exception_class_path"]
    assert runs.get_batch(batch_id).total == 4
