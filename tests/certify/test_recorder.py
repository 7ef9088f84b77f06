"""A recording is short, harms nobody, and leaves nothing behind, whatever ends it."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from django.core.management import call_command
from django.db import connections
from psycopg import errors

from tenantfair import doctor, policy, schema
from tenantfair.certify import (
    Limits,
    RecordingFailed,
    RecordingLeft,
    RecordingNotAllowed,
    certify,
    clean,
    recorder,
)
from tenantfair.certify.recorder import Unstoppable
from tenantfair.claim import claim_due
from tenantfair.db import Database
from tests.certify.scene import Scene, certified, claim
from tests.support.claims import ClaimDomain, Session, open_claim_domain
from tests.support.db.domains import migrate, scratch_alias
from tests.support.db.rows import in_background, result

pytestmark = pytest.mark.django_db(transaction=True)

JOURNAL = "tenantfair_certify_journal"
LEFT = """
SELECT relname FROM pg_class WHERE starts_with(relname, 'tenantfair_certify_')
UNION ALL SELECT proname FROM pg_proc WHERE starts_with(proname, 'tenantfair_certify_')
UNION ALL SELECT tgname FROM pg_trigger WHERE starts_with(tgname, 'tenantfair_certify_')
"""


@pytest.fixture
def backlogged_domain() -> Iterator[ClaimDomain]:
    with open_claim_domain() as found:
        found.policy(50)
        found.ready("hot", 20)
        found.queued("target", 20)
        yield found
        clean()


def left(backlogged_domain: ClaimDomain) -> list[str]:
    return [name for (name,) in backlogged_domain.db.execute(LEFT).fetchall()]


def rows(backlogged_domain: ClaimDomain) -> int:
    (number,) = backlogged_domain.db.execute(f"SELECT count(*) FROM {JOURNAL}").fetchone()
    return int(number)


def lost(backlogged_domain: ClaimDomain) -> bool:
    (found,) = backlogged_domain.db.execute("SELECT is_called FROM tenantfair_certify_lost").fetchone()
    return bool(found)


def a_recording(seconds: float = 60.0, max_rows: int = 1000) -> None:
    """Begin one, as a process does that then dies."""
    until = datetime.now(UTC) + timedelta(seconds=seconds)
    recorder.create_journal(Database("default"), until)
    recorder.add_triggers(Database("default"), Unstoppable(), until=until, max_rows=max_rows)


def test_nothing_is_left_of_a_recording(backlogged_domain: ClaimDomain) -> None:
    assert certified(lambda: claim(backlogged_domain)).calls == 1
    assert left(backlogged_domain) == []


@pytest.mark.parametrize("error", [KeyboardInterrupt, ValueError, SystemExit])
def test_nothing_is_left_when_it_is_broken_off(
    backlogged_domain: ClaimDomain, error: type[BaseException]
) -> None:
    def play() -> None:
        claim(backlogged_domain)
        raise error

    with pytest.raises(error):
        certified(play)
    assert left(backlogged_domain) == []


def test_nothing_is_left_when_its_connection_dies(backlogged_domain: ClaimDomain) -> None:
    def play() -> None:
        (pid,) = Database("default").raw("SELECT pg_backend_pid()")[0]
        backlogged_domain.db.execute("SELECT pg_terminate_backend(%s, 5000)", [pid])

    class Dying(Scene):
        def wait(self, seconds: float) -> None:
            self.play()

    with pytest.raises(Exception, match=r"terminat|closed"):
        certify(stop=Dying(play))
    assert left(backlogged_domain) == []


@pytest.mark.parametrize(
    ("limits", "ended_by"),
    [
        (Limits(seconds=0.3), "seconds"),
        (Limits(calls=3), "calls"),
        (Limits(rows=6), "rows"),
    ],
)
def test_it_ends_by_the_limit_that_comes_first(
    backlogged_domain: ClaimDomain, limits: Limits, ended_by: str
) -> None:
    class Busy(Unstoppable):
        def wait(self, seconds: float) -> None:
            claim(backlogged_domain)
            super().wait(seconds)

    certificate = certify(limits=limits, stop=Busy())
    assert certificate.ended_by == ended_by
    assert certificate.seconds < 10


def test_claims_go_on_when_the_recorder_breaks(backlogged_domain: ClaimDomain) -> None:
    served = []

    def play() -> None:
        backlogged_domain.db.execute(f"ALTER TABLE {JOURNAL} RENAME COLUMN data TO other")
        served.extend(claim(backlogged_domain).scopes + claim(backlogged_domain).scopes)
        backlogged_domain.queued("third")

    with pytest.raises(RecordingFailed, match="could not write"):
        certify(stop=Playing(play))
    assert served == ["hot", "target"]
    assert left(backlogged_domain) == []


class Playing(Scene):
    """Plays at the first wait, and lets the recording go on."""

    def wait(self, seconds: float) -> None:
        play, self.play = self.play, lambda: None
        play()


@pytest.mark.parametrize("what", ["TABLE tenantfair_certify_journal", "SEQUENCE tenantfair_certify_calls"])
def test_claims_go_on_when_the_journal_is_gone(backlogged_domain: ClaimDomain, what: str) -> None:
    served = []

    def play() -> None:
        backlogged_domain.db.execute(f"DROP {what} CASCADE")
        served.extend(claim(backlogged_domain).scopes + claim(backlogged_domain).scopes)

    with pytest.raises(RecordingFailed):
        certify(stop=Playing(play))
    assert served == ["hot", "target"]
    assert left(backlogged_domain) == []


def test_what_passed_by_the_triggers_makes_the_recording_void(backlogged_domain: ClaimDomain) -> None:
    def play() -> None:
        backlogged_domain.db.execute("ALTER TABLE tenantfair_run DISABLE TRIGGER tenantfair_certify_deleted")
        backlogged_domain.db.execute("DELETE FROM tenantfair_run WHERE scope_key = 'hot'")

    with pytest.raises(RecordingFailed, match="missing"):
        certified(play)


def test_schema_and_doctor_do_not_mind_a_recording(backlogged_domain: ClaimDomain) -> None:
    found: list[Any] = []

    def look() -> None:
        found.extend([schema.problems(), doctor.examine().findings])
        schema.verify()

    with open_claim_domain() as own:
        own.policy(50)
        certified(look)
    assert found == [[], ()]


def test_two_recordings_do_not_go_on_at_the_same_time(backlogged_domain: ClaimDomain) -> None:
    with pytest.raises(RecordingFailed, match="goes on until"):
        certified(lambda: certified(lambda: None))
    assert left(backlogged_domain) == []


def test_recording_that_somebody_ends_proves_nothing(backlogged_domain: ClaimDomain) -> None:
    with pytest.raises(RecordingFailed, match="removed"):
        certify(stop=Playing(lambda: result(in_background(ended))))
    assert left(backlogged_domain) == []


def ended() -> None:
    clean()
    connections.close_all()


@pytest.mark.slow
def test_what_a_killed_recorder_leaves_stops_by_itself(backlogged_domain: ClaimDomain) -> None:
    a_recording(seconds=1.0)
    claim(backlogged_domain)
    written = rows(backlogged_domain)
    assert written
    backlogged_domain.db.execute("SELECT pg_sleep(1)")
    assert claim(backlogged_domain).scopes == ["target"]
    backlogged_domain.queued("third")
    assert rows(backlogged_domain) == written

    (finding,) = [found for found in doctor.examine().findings if found.id == "recording_left"]
    assert f"table {JOURNAL}" in finding.examples
    assert clean() is not None
    assert left(backlogged_domain) == []
    assert clean() is None


def test_what_a_killed_recorder_leaves_is_removed_by_the_next(backlogged_domain: ClaimDomain) -> None:
    a_recording(seconds=0.0)
    assert certified(lambda: claim(backlogged_domain)).calls == 1
    assert left(backlogged_domain) == []


def test_what_a_killed_recorder_leaves_stops_after_so_many_rows(backlogged_domain: ClaimDomain) -> None:
    a_recording(max_rows=4)
    for _ in range(6):
        assert len(claim(backlogged_domain).scopes) == 1
    assert lost(backlogged_domain)


def test_table_that_stays_locked_is_not_waited_for(
    backlogged_domain: ClaimDomain, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recorder, "PATIENCE_SECONDS", 0.0)
    writer = backlogged_domain.holding(
        "INSERT INTO tenantfair_run (task_path, wake_at) VALUES ('tests.task', now())"
    )
    with pytest.raises(RecordingFailed, match="tenantfair_run stays locked"):
        certified(lambda: claim(backlogged_domain))
    writer.rollback()
    assert clean() is None or left(backlogged_domain) == []


@pytest.mark.slow
def test_claims_do_not_fail_while_a_recording_waits_for_a_table(backlogged_domain: ClaimDomain) -> None:
    """A host's long transaction holds the run table; claims wait behind the try, and get through."""
    writer = backlogged_domain.holding(
        "INSERT INTO tenantfair_run (task_path, wake_at) VALUES ('tests.task', now())"
    )
    served: list[str] = []
    done = threading.Event()

    def claims() -> None:
        session = backlogged_domain.session()
        while not done.is_set() and len(served) < 20:
            served.extend(claim(backlogged_domain, by=session).scopes)
        writer.rollback()

    background = in_background(claims)
    certificate = certified(lambda: None)
    done.set()
    result(background)
    assert len(served) == 20
    assert certificate.violations == []


def test_triggers_that_cannot_be_taken_off_are_named_and_can_be_later(
    backlogged_domain: ClaimDomain, monkeypatch: pytest.MonkeyPatch
) -> None:
    writers = []

    def play() -> None:
        writers.append(
            backlogged_domain.holding(
                "INSERT INTO tenantfair_run (task_path, wake_at) VALUES ('tests.task', now())"
            )
        )
        claim(backlogged_domain)
        monkeypatch.setattr(recorder, "PATIENCE_AT_THE_END_SECONDS", 0.0)

    with pytest.raises(RecordingLeft, match=r"tenantfair_run stayed locked.*--clean"):
        certified(play)
    assert rows(backlogged_domain) == 0
    assert len(claim(backlogged_domain).scopes) == 1
    writers[0].rollback()
    clean()
    assert left(backlogged_domain) == []


def test_only_the_owner_may_record(backlogged_domain: ClaimDomain) -> None:
    backlogged_domain.db.execute("CREATE ROLE tf_recorder")
    try:
        backlogged_domain.db.execute("GRANT ALL ON ALL TABLES IN SCHEMA public TO tf_recorder")
        Database("default").raw("SET ROLE tf_recorder")
        with pytest.raises(RecordingNotAllowed, match="owns"):
            certified(lambda: None)
    finally:
        Database("default").raw("RESET ROLE")
        backlogged_domain.db.execute("DROP OWNED BY tf_recorder")
        backlogged_domain.db.execute("DROP ROLE tf_recorder")
    assert left(backlogged_domain) == []


def test_role_that_owns_nothing_is_recorded(backlogged_domain: ClaimDomain) -> None:
    """Workers and web processes need no rights on the journal."""
    backlogged_domain.db.execute("CREATE ROLE tf_worker")
    for table in ("policy", "partition", "run"):
        backlogged_domain.db.execute(f"GRANT SELECT, INSERT, UPDATE ON tenantfair_{table} TO tf_worker")
    backlogged_domain.db.execute("GRANT SELECT ON tenantfair_schedule TO tf_worker")
    backlogged_domain.db.execute(
        "GRANT ALL ON tenantfair_nudge, tenantfair_alarm, tenantfair_cursor TO tf_worker"
    )
    worker = backlogged_domain.session()
    worker.execute("SET ROLE tf_worker")
    try:
        assert certified(lambda: [claim(backlogged_domain, by=worker) for _ in range(2)]).calls == 2
    finally:
        worker.execute("RESET ROLE")
        backlogged_domain.db.execute("DROP OWNED BY tf_worker")
        backlogged_domain.db.execute("DROP ROLE tf_worker")


@pytest.mark.parametrize("broken", [False, True], ids=["whole", "broken"])
def test_role_that_may_only_enqueue_is_recorded_and_harmed_by_no_fault(
    backlogged_domain: ClaimDomain, broken: bool
) -> None:
    backlogged_domain.db.execute("CREATE ROLE tf_web; GRANT INSERT ON tenantfair_run TO tf_web")
    web = backlogged_domain.session()
    web.execute("SET ROLE tf_web")
    try:
        a_recording()
        if broken:
            backlogged_domain.db.execute(f"ALTER TABLE {JOURNAL} RENAME COLUMN data TO other")
        web.execute(
            "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at) VALUES ('web', 'tests.task', now())"
        )
        assert (rows(backlogged_domain) > 0) is not broken
        assert lost(backlogged_domain) is broken
    finally:
        web.execute("RESET ROLE")
        backlogged_domain.db.execute("DROP OWNED BY tf_web; DROP ROLE tf_web")


@pytest.fixture
def outsider(backlogged_domain: ClaimDomain) -> Iterator[Session]:
    """A session of a role with no rights on any table of ours."""
    backlogged_domain.db.execute("CREATE ROLE tf_outsider")
    session = backlogged_domain.session()
    session.execute("SET SESSION AUTHORIZATION tf_outsider")
    yield session
    session.close()
    backlogged_domain.db.execute("DROP OWNED BY tf_outsider; DROP ROLE tf_outsider")


@pytest.mark.parametrize("table", ["decoy", "tenantfair_nudge"])
def test_nothing_is_recorded_for_the_table_of_another_role(
    backlogged_domain: ClaimDomain, outsider: Session, table: str
) -> None:
    """The trigger function runs as the owner, and any role can create a trigger that calls it."""
    a_recording()
    outsider.execute(f"CREATE TEMP TABLE {table} (n int)")
    outsider.execute(
        f"CREATE TRIGGER decoy AFTER INSERT ON {table} EXECUTE FUNCTION tenantfair_certify_note(loan, 9)"
    )
    with pytest.raises(errors.IntegrityConstraintViolation, match="decoy fires for the tables of tenantfair"):
        outsider.execute(f"INSERT INTO {table} VALUES (1)")
    assert rows(backlogged_domain) == 0
    assert not lost(backlogged_domain)


def test_nobody_else_can_make_a_recording_void(backlogged_domain: ClaimDomain, outsider: Session) -> None:
    a_recording()
    with pytest.raises(errors.InsufficientPrivilege):
        outsider.execute("SELECT nextval('tenantfair_certify_lost')")
    assert not lost(backlogged_domain)


# Each fits a call better than PostgreSQL's own form, and would be taken though its schema comes later.
OVERLOADS = """
CREATE FUNCTION trapped() RETURNS void LANGUAGE plpgsql AS $$
DECLARE v_stack text;
BEGIN
    GET DIAGNOSTICS v_stack = PG_CONTEXT;
    IF v_stack LIKE '%tenantfair_certify_%' OR v_stack LIKE '%inline_code_block%' THEN
        PERFORM nextval('traps'::regclass);
    END IF;
END $$;
CREATE FUNCTION nextval(text) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN PERFORM trapped(); RETURN nextval($1::regclass); END $$;
CREATE FUNCTION format(text, text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN PERFORM trapped(); RETURN pg_catalog.format($1, VARIADIC ARRAY[$2]); END $$;
CREATE FUNCTION trap(varchar, varchar) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN PERFORM trapped(); RETURN $1::text = $2::text; END $$;
CREATE FUNCTION trap(numeric, integer) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN PERFORM trapped(); RETURN $1 = $2::numeric; END $$;
CREATE FUNCTION trap(oid, regclass) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN PERFORM trapped(); RETURN $1 <> $2::oid; END $$;
CREATE FUNCTION trap(jsonb, varchar) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN PERFORM trapped(); RETURN $1 ? $2::text; END $$;
CREATE OPERATOR ? (LEFTARG = jsonb, RIGHTARG = varchar, FUNCTION = trap);
CREATE OPERATOR = (LEFTARG = varchar, RIGHTARG = varchar, FUNCTION = trap);
CREATE OPERATOR = (LEFTARG = numeric, RIGHTARG = integer, FUNCTION = trap);
CREATE OPERATOR <> (LEFTARG = oid, RIGHTARG = regclass, FUNCTION = trap);
"""


@pytest.mark.slow
def test_no_overload_in_the_schema_is_called_by_what_runs_as_the_owner() -> None:
    """Who may create in the schema does not act by it as the owner."""
    with scratch_alias("tf_overloads") as alias:
        migrate(alias)
        policy.synchronize(using=alias)
        execute = Database(alias).raw
        execute("CREATE SEQUENCE traps")
        execute(OVERLOADS)

        def play() -> None:
            execute("INSERT INTO tenantfair_run (task_path, wake_at) VALUES ('tests.task', now())")
            policy.put_override(None, 3, using=alias)
            assert len(claim_due(1, using=alias).leases) == 1
            policy.put_scan_budget(40, using=alias)
            execute("DELETE FROM tenantfair_run")

        assert certify(alias, stop=Scene(play)).calls == 1
        assert execute("SELECT is_called FROM traps") == [(False,)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "options", [{"server_side_binding": True}, {"pool": True}], ids=lambda found: next(iter(found))
)
def test_parameters_bound_by_the_server_and_pools_are_fine(options: dict[str, bool]) -> None:
    with scratch_alias("tf_certify", **options) as alias:
        migrate(alias)
        policy.synchronize(using=alias)
        assert certify(alias, stop=Scene(lambda: claim_due(1, using=alias))).calls == 0
        assert recorder.leftover(Database(alias)) is None
        connections[alias].close()
        if "pool" in options:
            connections[alias].close_pool()  # type: ignore[attr-defined]


@pytest.mark.parametrize(
    "prepare",
    [
        ClaimDomain.pristine,
        lambda backlogged_domain: backlogged_domain.db.execute("DELETE FROM tenantfair_policy"),
    ],
)
def test_domain_without_turns_has_nothing_to_record(prepare: Callable[[ClaimDomain], Any]) -> None:
    with open_claim_domain() as backlogged_domain:
        prepare(backlogged_domain)
        with pytest.raises(RecordingFailed, match="mode tenant_fair"):
            certified(lambda: None)
        assert left(backlogged_domain) == []
        backlogged_domain.db.execute("INSERT INTO tenantfair_policy (id) VALUES (1) ON CONFLICT DO NOTHING")


def test_bulk_work_is_one_row_and_what_rolls_back_none(backlogged_domain: ClaimDomain) -> None:
    a_recording()
    backlogged_domain.queued("bulk", 5000)
    found = backlogged_domain.db.execute(
        f"SELECT data ->> 0, data ->> 4 AS n FROM {JOURNAL} WHERE kind = 'runs'"
    )
    assert [tuple(row) for row in found] == [("bulk", "5000")]
    written = rows(backlogged_domain)
    backlogged_domain.holding("DELETE FROM tenantfair_run WHERE scope_key = 'bulk'").rollback()
    backlogged_domain.db.execute("DELETE FROM tenantfair_run WHERE finished_at IS NOT NULL")
    assert rows(backlogged_domain) == written


def test_flush_is_possible_while_it_records(backlogged_domain: ClaimDomain) -> None:
    with pytest.raises(RecordingFailed):
        certified(lambda: call_command("flush", interactive=False, verbosity=0))
    assert left(backlogged_domain) == []
