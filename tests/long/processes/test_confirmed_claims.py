"""A claim that met another one commits without waiting, and returns its leases only once it is durable."""

from copy import deepcopy

import psycopg
import pytest
from django.db import connections

from example_project.devserver.postgres import PrivateServer
from tenantfair import claim, policy
from tenantfair.claim.claiming import confirmed
from tenantfair.exceptions import ClaimUnavailable
from tests.long.processes.stage import until
from tests.support.db.domains import migrate
from tests.support.db.rows import enqueue, in_background, result

ALIAS = "durable"
LOCK = "8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint"
RELEASE_WHEN_AWAITED = f"""
    DO $$ BEGIN
        WHILE NOT EXISTS (SELECT FROM pg_locks WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))) LOOP
            PERFORM pg_sleep(0.001);
        END LOOP;
        PERFORM pg_advisory_unlock({LOCK});
    END $$
"""
# The server may write its log of its own accord, so a test that needs an unwritten claim tries several times.
ATTEMPTS = 10


@pytest.fixture(scope="module")
def server(django_db_blocker):
    """A server that writes its log only when a commit waits for it, or after ten seconds."""
    options = {
        "wal_level": "logical",
        "wal_writer_delay": "10s",
        "wal_writer_flush_after": "1GB",
        "autovacuum": "off",
        "statement_timeout": "30s",
    }
    with PrivateServer(options=options) as found, django_db_blocker.unblock():
        connections.settings[ALIAS] = deepcopy(connections["default"].settings_dict) | {
            "NAME": "postgres",
            "USER": "postgres",
            "HOST": str(found.socket_dir),
            "PORT": found.port,
            "OPTIONS": {},
        }
        migrate(ALIAS)
        policy.synchronize(ALIAS)
        policy.put_default(1000, using=ALIAS)
        yield found
        connections[ALIAS].close()
        del connections[ALIAS], connections.settings[ALIAS]


def ask(server, statement):
    with psycopg.connect(server.dsn, autocommit=True) as session:
        cursor = session.execute(statement)
        return cursor.fetchall() if cursor.description else None


def contended_claim(server):
    """Enqueue a run and claim it behind a session that holds the claims' lock."""
    with psycopg.connect(server.dsn, autocommit=True) as holder:
        holder.execute("DELETE FROM tenantfair_run")
        enqueue(holder, "acme")
        for _ in range(ATTEMPTS):
            holder.execute(f"SELECT pg_advisory_lock({LOCK})")
            released = in_background(holder.execute, RELEASE_WHEN_AWAITED)
            try:
                return claim.claim_due(1, using=ALIAS)
            except ClaimUnavailable:
                # On a busy machine the lock can come free later than a claim waits.
                holder.cancel()
                released.exception(timeout=30)
                holder.execute("SELECT pg_advisory_unlock_all()")
    pytest.fail("every claim gave up waiting")


@pytest.fixture
def before_confirming(monkeypatch):
    """Return a function that sets what happens between a claim's commit and its confirmation."""

    def install(between):
        def late(database, batch):
            between()
            return confirmed(database, batch)

        monkeypatch.setattr(claim.claiming, "confirmed", late)

    return install


def test_the_leases_are_returned_when_the_claim_is_on_disk(server, before_confirming):
    unwritten = []
    ends = "SELECT pg_current_wal_flush_lsn() - '0/0', pg_current_wal_insert_lsn() - '0/0'"
    before_confirming(lambda: unwritten.extend(ask(server, ends)))

    for _ in range(ATTEMPTS):
        assert len(contended_claim(server).leases) == 1
        ((flushed, _),) = ask(server, ends)
        assert flushed >= unwritten[-1][1]

    assert any(flushed < inserted for flushed, inserted in unwritten)


def test_the_leases_wait_for_a_synchronous_standby(server, before_confirming):
    """The standby never comes. The claim has committed meanwhile, so it holds up no other claim."""
    waits = "SELECT query FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND datname = current_database()"

    def require_standby(name):
        ask(server, f"ALTER SYSTEM SET synchronous_standby_names = '{name}'")
        ask(server, "SELECT pg_reload_conf()")

    def stop_waiting():
        try:
            ((statement,),) = until(lambda: ask(server, waits), "a commit waits for the standby")
            return statement, ask(server, f"SELECT pg_try_advisory_xact_lock({LOCK})")
        finally:
            require_standby("")

    def commits_wait():
        """Whether the server has put the setting in force; such a commit is cancelled."""
        with psycopg.connect(server.dsn, autocommit=True) as probe:
            done = in_background(probe.execute, "SELECT pg_logical_emit_message(true, 'probe', '')")
            found = until(lambda: ask(server, waits) or done.done(), "the probe waits or ends")
            probe.cancel()
            result(done)
            return found is not True

    def between():
        require_standby("nobody")
        until(commits_wait, "commits wait for the standby")
        watchers.append(in_background(stop_waiting))

    watchers = []
    before_confirming(between)

    assert len(contended_claim(server).leases) == 1

    statement, lock_is_free = result(watchers[0])
    assert "FOR KEY SHARE" in statement
    assert lock_is_free == [(True,)]


def test_a_claim_that_a_crash_lost_returns_no_lease(server, before_confirming):
    """A pooler keeps the client's connection across the crash; here a new connection stands in for that."""

    def crash():
        server.restart("immediate")
        connections[ALIAS].close()
        connections[ALIAS].connect()

    before_confirming(crash)
    for _ in range(ATTEMPTS):
        tokens = [(lease.claim_token,) for lease in contended_claim(server).leases]
        assert tokens == ask(server, "SELECT claim_token FROM tenantfair_run WHERE claim_token IS NOT NULL")
        if not tokens:
            break
    else:
        pytest.fail("no crash lost a claim")

    assert [lease.attempt for lease in claim.claim_due(1, using=ALIAS).leases] == [1]


def test_a_logical_slot_gets_no_message(server):
    ask(server, "CREATE PUBLICATION host")
    ask(server, "SELECT pg_create_logical_replication_slot('host', 'pgoutput')")

    assert len(contended_claim(server).leases) == 1

    ask(server, "SELECT pg_logical_emit_message(true, 'control', '')")
    messages = ask(
        server,
        "SELECT position('control' IN data) > 0 FROM pg_logical_slot_get_binary_changes("
        "'host', NULL, NULL, 'proto_version', '1', 'publication_names', 'host', 'messages', 'true')"
        " WHERE get_byte(data, 0) = ascii('M')",
    )
    assert messages == [(True,)]


def test_a_role_that_may_not_emit_logical_messages_can_claim(server):
    for (function,) in ask(
        server, "SELECT oid::regprocedure::text FROM pg_proc WHERE proname = 'pg_logical_emit_message'"
    ):
        ask(server, f"REVOKE EXECUTE ON FUNCTION {function} FROM PUBLIC")
    ask(server, "CREATE ROLE worker IN ROLE pg_read_all_data, pg_write_all_data")
    with connections[ALIAS].cursor() as cursor:
        cursor.execute("SET ROLE worker")
    try:
        assert len(contended_claim(server).leases) == 1
    finally:
        connections[ALIAS].close()
