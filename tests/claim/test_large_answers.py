"""A worker that does not read its claim keeps no lock, and large runs arrive whole all the same."""

import random
from contextlib import closing

import psycopg
import pytest
from django.db import OperationalError, connection, transaction

from tenantfair import runs
from tenantfair.claim import claim_due, handovers
from tenantfair.claim.claiming import read_payloads
from tenantfair.claim.engines import get_engine
from tenantfair.db import Database
from tenantfair.models import Partition, Run
from tenantfair.runs.attempts.isolating import read_marks
from tenantfair.worker.services.dispatcher import _LARGEST_DEMAND
from tests.support.db import pgbouncer
from tests.support.db.rows import connect
from tests.support.factories import LONG_AGO, policy_in_force
from tests.support.tasks import echo
from tests.support.worker_parts import until

pytestmark = pytest.mark.django_db(transaction=True)

LARGE = "x" * 250_000
# Compression does not shorten it.
NOISE = random.Random(0).randbytes(50_000).hex()


@pytest.fixture(params=["tenant_fair", "legacy"], autouse=True)
def _engine(request, settings):
    mode = "single" if request.param == "tenant_fair" else "none"
    settings.TENANTFAIR = {**settings.TENANTFAIR, "TENANT_MODE": mode}
    policy_in_force(admission_mode=request.param, max_active=1000)


def enqueue(number, **columns):
    runs.enqueue_many([runs.NewRun(task=echo)] * number)
    Run.objects.update(**columns)


def claim_statement(demand):
    sql, params = get_engine().plan(demand=demand, preference=None)
    return sql, {**params, "own": True, "unflushed": False}


def assert_stops_nobody(silent, demand):
    silent.pgconn.send_query(psycopg.ClientCursor(silent).mogrify(*claim_statement(demand)).encode())
    until(lambda: Run.objects.filter(wake_at=None).count() == demand, "the claim has committed")
    assert claim_due(1).call.outcomes == 1


def before_the_payloads(action):
    def wrapper(execute, sql, *rest):
        if sql.startswith("SELECT lease.run_id, payloads.*"):
            action()
        return execute(sql, *rest)

    return connection.execute_wrapper(wrapper)


@pytest.mark.parametrize("attempts", [0, 99], ids=["leased", "poisoned"])
def test_a_silent_worker_stops_no_other(attempts):
    enqueue(5, args=[LARGE], claim_attempts=attempts)
    with closing(connect()) as silent:
        assert_stops_nobody(silent, 4)


@pytest.mark.slow
@pytest.mark.skipif(pgbouncer.PROGRAM is None, reason="pgbouncer is not installed")
def test_a_silent_worker_behind_a_pooler_stops_no_other():
    enqueue(41, args=[LARGE])
    info = connection.connection.info
    server = f"host={info.host} port={info.port} user={info.user}"
    server += f" password={info.password}" if info.password else ""
    with (
        pgbouncer.PgBouncer(server, pool_mode="transaction") as pooler,
        closing(psycopg.connect(pooler.url(info.dbname))) as silent,
    ):
        assert_stops_nobody(silent, 40)


def test_the_answer_to_a_workers_largest_claim_fits_into_a_socket_buffer():
    enqueue(_LARGEST_DEMAND, args=["x" * 500], worker_ids=["w" * 40] * 10)
    answer = (
        psycopg.Cursor(connection.connection).execute(*claim_statement(_LARGEST_DEMAND), binary=True).pgresult
    )
    values = [
        answer.get_value(row, column) for row in range(answer.ntuples) for column in range(answer.nfields)
    ]
    assert answer.ntuples >= _LARGEST_DEMAND
    assert sum(4 + len(value or b"") for value in values) < 48 * 1024


@pytest.mark.parametrize(("size", "statements"), [(10, 1), (1000, 2), (50_000, 2)])
def test_payloads_arrive_whole_and_in_order(django_assert_num_queries, size, statements):
    text = "x" * size
    payloads = {"args": [text], "kwargs": {"k": text}, "state": text, "errors": [text], "trace_context": "t"}
    enqueue(4, pending_signals=[text], **payloads)
    with django_assert_num_queries(statements):
        leases = claim_due(4).leases
    assert [lease.run_id for lease in leases] == [
        *Run.objects.order_by("pk").values_list("run_id", flat=True)
    ]
    for lease in leases:
        assert {name: getattr(lease, name) for name in payloads} == payloads
        assert (lease.signals, len(lease.worker_ids)) == ([text], 1)


def test_a_run_that_is_cancelled_before_its_payloads_are_read_does_not_start_and_frees_its_key():
    first, other, behind = (runs.enqueue(echo, args=[LARGE], serial_key=key) for key in "aba")
    with before_the_payloads(lambda: runs.cancel(first)):
        assert [lease.run_id for lease in claim_due(3).leases] == [other]
    list(handovers.pass_on_in_batches(Database("default")))
    assert [lease.run_id for lease in claim_due(3).leases] == [behind]


def test_a_run_whose_payloads_are_lost_with_the_connection_is_claimed_again():
    enqueue(1, args=[LARGE])
    with before_the_payloads(connection.connection.close), pytest.raises(OperationalError):
        claim_due(1)
    connection.close()
    Run.objects.update(claimed_at=LONG_AGO)
    assert [(lease.attempt, lease.args) for lease in claim_due(1).leases] == [(2, [LARGE])]


def test_a_workers_claim_leaves_large_payloads_out_and_keeps_the_order():
    values = ["x", "x" * 20_000, "x" * 300_000, NOISE, "x"]
    ids = runs.enqueue_many(runs.NewRun(task=echo, args=[value]) for value in values)

    leases = claim_due(5, leaves_large=True).leases

    assert [each.run_id for each in leases] == ids
    assert [each.args for each in leases] == [["x"], [values[1]], None, None, ["x"]]
    assert [each.lacks_payloads for each in leases] == [False, False, True, True, False]


def toast_blocks():
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT pg_stat_get_xact_blocks_fetched(reltoastrelid) FROM pg_class"
            " WHERE oid = 'tenantfair_run'::regclass"
        )
        return cursor.fetchone()[0]


@pytest.mark.parametrize("column", ["args", "kwargs", "state", "pending_signals", "errors", "followed_end"])
def test_a_workers_claim_reads_no_block_of_a_large_payload(column):
    enqueue(2, wait_until=LONG_AGO, **{column: {"k": NOISE} if column == "kwargs" else [NOISE]})

    with transaction.atomic():
        before = toast_blocks()
        leases = claim_due(2, leaves_large=True, allow_in_transaction=True).leases
        assert toast_blocks() == before
        assert len(read_payloads(Database("default"), leases)) == 2
        assert toast_blocks() > before
    assert [each.has_waited_out for each in leases] == [column != "pending_signals"] * 2


def test_a_lease_without_its_payloads_has_its_tenants_marks():
    enqueue(1, args=[NOISE])
    Partition.objects.update(isolation={"task": {"harm": "crashed", "until": 1}})

    [lease] = claim_due(1, leaves_large=True).leases

    assert lease.lacks_payloads
    assert [mark.harm for mark in read_marks(lease.isolation)] == ["crashed"]
