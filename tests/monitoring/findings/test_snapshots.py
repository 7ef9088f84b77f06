"""What holds vacuum back is named once claims suffer. Any session counts, so the server is a private one."""

import json
import subprocess
import sys
from contextlib import ExitStack

import psycopg
import pytest

from example_project.devserver.postgres import PrivateServer
from tenantfair.monitoring.findings.snapshots import MOST_DEAD_CLAIMS
from tests.doctor.test_sessions import hold_a_snapshot
from tests.long.processes.stage import ROOT, until

pytestmark = pytest.mark.slow

ASK = """
import io, json
from django.contrib.auth.models import User
from django.core.management import call_command
from django.test import Client, override_settings
from tenantfair import doctor

out = io.StringIO()
call_command("tenantfair_health", "--format=json", "--min-workers=0", "--timeout=1m", stdout=out)
warnings = json.loads(out.getvalue())["warnings"]
client = Client()
client.force_login(User.objects.get_or_create(username="admin", is_staff=True, is_superuser=True)[0])
with override_settings(ALLOWED_HOSTS=["*"]):
    page = client.get("/admin/tenantfair/dashboard/").content.decode()
print(json.dumps([
    "".join(each["message"] for each in warnings if each["kind"] == "old_snapshot"),
    "".join(each.examples[0] for each in doctor.examine().findings if each.id == "old_snapshot"),
    page.partition('data-kind="old_snapshot"')[2][:600].replace("&#x27;", "'"),
]))
"""


def manage(server, *arguments, role="postgres"):
    url = server.url().replace("//postgres@", f"//{role}@")
    command = ["env", f"DATABASE_URL={url}", sys.executable, "example_project/manage.py", *arguments, "-v0"]
    return subprocess.check_output(command, cwd=ROOT)


def reports(server, **options):
    """Return what health, the doctor and the banner say about snapshots."""
    return json.loads(manage(server, "shell", "-c", ASK, **options))


@pytest.fixture(scope="module")
def server():
    with PrivateServer(options={"autovacuum": "off", "max_prepared_transactions": 1}) as found:
        manage(found, "migrate")
        with psycopg.connect(found.dsn, autocommit=True) as session:
            session.execute("CREATE DATABASE other")
            session.execute("CREATE ROLE plain LOGIN IN ROLE pg_read_all_data, pg_write_all_data")
        yield found


@pytest.fixture
def connect(server):
    with ExitStack() as stack:

        def connected(**options):
            session = psycopg.connect(server.dsn, autocommit=True, **options)
            stack.callback(session.close)
            return session

        yield connected


def pass_runs(session, number=MOST_DEAD_CLAIMS):
    session.execute(
        "INSERT INTO tenantfair_run (tenant_id, task_path, claim_token, claimed_at, tenant_admitted_at)"
        " SELECT 'a', 't', gen_random_uuid(), now(), now() FROM generate_series(1, %s)",
        [number],
    )
    session.execute("DELETE FROM tenantfair_run")
    session.execute("SELECT pg_stat_force_next_flush()")


def test_a_report_is_named_only_while_claims_suffer_and_also_to_a_role_without_pg_monitor(server, connect):
    connect(dbname="other").execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    pass_runs(connect())
    report = connect(application_name="report")
    report.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    pass_runs(connect(), 100)
    assert reports(server) == ["", "", ""]

    pass_runs(connect())

    named = f"pid {report.info.backend_pid}, application 'report'"
    assert [f"{named}, idle in transaction" in each for each in reports(server)] == [True] * 3
    assert [(named in each, "idle in" in each) for each in reports(server, role="plain")] == [
        (True, False)
    ] * 3
    report.rollback()
    assert reports(server) == ["", "", ""]


def test_a_write_in_another_database_is_named_and_not_the_snapshots_that_see_it(server, connect):
    reader = connect()
    reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    connect(dbname="other").execute("BEGIN; SELECT pg_current_xact_id()")
    pass_runs(connect())
    reader.execute("SELECT 1")

    assert ["database 'other'" in each for each in reports(server)] == [True] * 3


@pytest.mark.parametrize(
    ("slot", "named"), [("mirror", "slot 'mirror' of a standby"), ("", "a standby, pid")]
)
def test_a_standby_is_named(server, connect, slot, named):
    session, standby = connect(), connect(replication="true")
    if slot:
        standby.pgconn.exec_(b"CREATE_REPLICATION_SLOT mirror TEMPORARY PHYSICAL RESERVE_WAL")
    xid = session.execute("SELECT pg_current_xact_id()::text").fetchone()[0]
    hold_a_snapshot(standby, slot, xid)
    held = (
        "SELECT xmin::text FROM pg_replication_slots UNION SELECT backend_xmin::text FROM pg_stat_replication"
    )
    until(lambda: (xid,) in session.execute(held).fetchall(), "the feedback arrives")
    pass_runs(session)

    assert [named in each for each in reports(server, role="plain")] == [True] * 3
