"""The health check, the banner and `explain` name the lock that tasks wait for, and no other."""

from io import StringIO

import pytest
from django.contrib.auth.models import Group
from django.core.management import CommandError, call_command
from django.db import connection, connections, transaction
from django.test.utils import CaptureQueriesContext

from tenantfair import monitoring, policy, runs
from tenantfair.models import Run, WorkerStatus
from tenantfair.monitoring import Thresholds, findings
from tests.support.admin_pages import DASHBOARD_URL, page_of, partition_url, person
from tests.support.db.refusals import allow, refused_role  # noqa: F401
from tests.support.db.rows import connect
from tests.support.factories import policy_in_force, worker_status
from tests.support.monitoring.blockers import held_lock
from tests.support.monitoring.figures import add_runs, ago

pytestmark = pytest.mark.django_db(transaction=True)

LOCK, READ = "LOCK TABLE auth_group", "SELECT 'secret' FROM auth_group"
ROW, ADVISORY = "UPDATE auth_group SET name = 'secret'", "SELECT pg_advisory_xact_lock(7)"
WRONG_ADVICE = ("Add workers", "reserve", "ause", "secret", "acme")


@pytest.fixture(autouse=True)
def _stalled(settings):
    """Let four runs hold all threads for an hour, while a queue with a target is late."""
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_MAX_WAIT": {"default": "1m"}}
    policy_in_force(max_active=100)
    worker_status(busy=4, seen_at=ago(-3600))
    add_runs("acme", 4, "claimed", claimed_at=ago(-3600), last_attempted_at=ago(3600))
    add_runs(["acme", "globex", "hooli"], 2, wake_at=ago(600))


def health():
    with pytest.raises(CommandError, match="unhealthy: stalled, queue_late"):
        call_command("tenantfair_health", "--show-tenants", "--timeout=1m", stdout=(out := StringIO()))
    return out.getvalue().partition("\n\n")[0]


def causes():
    found = findings.find(monitoring.read())
    return {each.kind: each.waits_for for each in found}, runs.explain_tenant("globex").waits_for


@pytest.mark.parametrize(
    ("held", "wanted"),
    [
        pytest.param(LOCK, [READ] * 4, id="table"),
        pytest.param(ROW, [ROW] * 4, id="row"),
        pytest.param(ADVISORY, [ADVISORY] * 4, id="advisory"),
        pytest.param(READ, ["ALTER TABLE auth_group ADD secret int", *[READ] * 3], id="a waiting migration"),
    ],
)
def test_all_name_the_holder_at_the_root_and_give_no_other_advice(admin_client, held, wanted):
    Group.objects.create(name="staff")
    with held_lock(held, *wanted) as pid:
        lines = health().splitlines()
        (alert,) = admin_client.get(DASHBOARD_URL).context["alerts"]
        call_command("tenantfair_explain", "--tenant=globex", stdout=(explained := StringIO()))

    assert len(lines) == 3
    for text in [*lines, explained.getvalue(), " ".join(alert)]:
        assert "4 database sessions wait for a lock." in text
        assert f"pid {pid}, application 'migrate', idle in transaction, open for " in text
        assert [words for words in WRONG_ADVICE if words in text] == []


def test_all_name_a_limit_on_the_workers_connections_while_it_is_reached(admin_client, refused_role):  # noqa: F811
    running = Run.objects.exclude(claim_token=None).first().run_id
    allow(refused_role, 2)
    with connect(user=refused_role, password=refused_role, application_name="w"):
        assert (causes()[1], runs.explain(running).waits_for) == (None, None)
        allow(refused_role, 1)
        alert = admin_client.get(DASHBOARD_URL).context["alerts"][0]
        texts = [
            health().splitlines()[0],
            " ".join(alert),
            str(runs.explain_tenant("globex")),
            str(runs.explain(running)),
        ]
        for_customer = runs.explain(running, tenant_id="acme")

    for text in texts:
        assert "The database server is full, so tasks that need a connection wait for one." in text
        assert [words for words in WRONG_ADVICE if words in text] == []
    assert for_customer.waits_for is None


@pytest.mark.parametrize("waiting", [0, 1, 2])
def test_a_lock_that_no_more_than_half_of_the_threads_can_wait_for_is_not_blamed(waiting):
    with held_lock(ADVISORY, *[ADVISORY] * waiting):
        assert causes() == (dict.fromkeys(["stalled", "queue_late", "slow_run"]), None)
        assert "Long runs" in health()


def test_one_blocked_request_is_not_taken_for_the_only_running_task():
    WorkerStatus.objects.update(threads=1, busy=1)

    with held_lock(ADVISORY, ADVISORY):
        assert causes()[1] is None


def test_a_lock_on_a_table_that_no_claim_needs_does_not_hide_a_missing_worker():
    WorkerStatus.objects.all().delete()

    with held_lock("LOCK TABLE tenantfair_auditentry IN SHARE MODE", "DELETE FROM tenantfair_auditentry"):
        found, of_tenant = causes()

    assert (found["no_worker"], of_tenant) == (None, None)


def test_a_short_wait_is_not_blamed(monkeypatch):
    with held_lock(ADVISORY, *[ADVISORY] * 4), monkeypatch.context() as patch:
        patch.setattr("tenantfair.runs.explanation.server_waits._LONG_WAIT", "1 hour")

        assert causes()[1] is None


def test_only_the_threads_of_the_queues_own_workers_are_compared():
    WorkerStatus.objects.update(queues=["default"])
    worker_status(queues=["imports"], threads=50, busy=50, seen_at=ago(-3600))
    add_runs("initech", queue_name="imports", wake_at=ago(30))

    with held_lock(ADVISORY, *[ADVISORY] * 3):
        assert [runs.explain_tenant(each).waits_for for each in ("globex", "initech")] == ["lock", None]


def test_one_session_that_cannot_write_runs_shows_that_workers_cannot_either():
    WorkerStatus.objects.update(threads=50)
    add_runs("initech", 1, "claimed", claimed_at=ago(600))

    with held_lock("LOCK TABLE tenantfair_run IN SHARE MODE", "DELETE FROM tenantfair_run") as pid:
        found = {each.kind: each.message for each in monitoring.problems()}

    assert list(found) == ["stalled", "queue_late", "expired_leases"]
    assert all(
        f"1 database session waits for a lock. It is held by: pid {pid}," in each for each in found.values()
    )


def test_a_pause_stays_the_reason():
    policy.pause("globex")

    with held_lock(ADVISORY, *[ADVISORY] * 4):
        assert runs.explain_tenant("globex").sentence == "The tenant is paused."


@pytest.mark.parametrize("is_projects", [True, False])
def test_a_lock_in_another_database_counts_if_the_project_uses_that(is_projects, monkeypatch):
    if is_projects:
        monkeypatch.setitem(connections.settings, "shop", {"NAME": "postgres"})

    with held_lock(ADVISORY, *[ADVISORY] * 4, dbname="postgres"):
        assert causes()[1] == ("lock" if is_projects else None)
    monkeypatch.undo()


def test_a_lock_changes_no_verdict_and_a_healthy_check_does_not_look_for_one():
    def look(**thresholds):
        with CaptureQueriesContext(connection) as queries:
            found = findings.find(monitoring.read(), Thresholds(**thresholds))
        looks = sum("pg_blocking_pids" in query["sql"] for query in queries)
        return [(each.kind, each.is_warning) for each in found], looks

    before, _ = look()
    with held_lock(ADVISORY, *[ADVISORY] * 4):
        assert look() == (before, 1)
        Run.objects.filter(claim_token=None).delete()
        assert look() == ([("slow_run", True)], 0)


@pytest.mark.urls("tests.admin.limited_urls")
def test_customers_and_limited_staff_see_nothing_of_it(admin_client):
    run_id = Run.objects.filter(tenant_id="acme", claim_token=None).earliest("pk").run_id

    with held_lock(ADVISORY, *[ADVISORY] * 4):
        assert runs.explain(run_id).waiting_sessions == 4
        assert "migrate" not in str(runs.explain(run_id))
        seen = [repr(runs.explain(run_id, tenant_id="acme"))]
        seen += [page_of(admin_client.get(url)).text for url in (DASHBOARD_URL, partition_url("acme"))]

    assert "All workers of the queue" in seen[-1]
    assert [text for text in seen if "a lock" in text or "migrate" in text or "'lock'" in text] == []


def test_staff_who_may_not_view_workers_are_not_told_the_session():
    with held_lock(ADVISORY, *[ADVISORY] * 4):
        (alert,) = person("view_dashboard").get(DASHBOARD_URL).context["alerts"]

    assert (alert.headline, alert.cause) == ("4 database sessions wait for a lock.", "")


@pytest.mark.parametrize("may_list_locks", [True, False])
def test_a_role_gets_what_it_may_see(may_list_locks):
    with held_lock(ADVISORY, *[ADVISORY] * 4) as pid, transaction.atomic(), connection.cursor() as cursor:
        if not may_list_locks:
            cursor.execute("REVOKE EXECUTE ON FUNCTION pg_blocking_pids FROM PUBLIC")
        cursor.execute("CREATE ROLE watcher IN ROLE pg_read_all_data; SET LOCAL ROLE watcher")
        holders = {each.lock_holder for each in monitoring.problems()}
        transaction.set_rollback(True)

    assert holders == {f"pid {pid}, application 'migrate'" if may_list_locks else ""}


def test_at_a_cap_a_lock_that_holds_the_tenants_runs_is_named_beside_other_busy_threads(admin_client):
    Run.objects.exclude(tenant_id="acme").delete()
    policy.put_override("acme", 4)
    add_runs("globex", 10, "claimed", claimed_at=ago(-3600), last_attempted_at=ago(0))
    WorkerStatus.objects.update(threads=20, busy=14)
    Run.objects.filter(claim_token=None).update(wake_at=ago(7200))

    with held_lock(ADVISORY, *[ADVISORY] * 4):
        found = [each.message for each in findings.find(monitoring.read())]
        alert = admin_client.get(DASHBOARD_URL).context["alerts"][0]
        explained = str(runs.explain_tenant("acme"))

    for text in [found[0], " ".join(alert), explained]:
        assert "4 database sessions wait for a lock." in text
        assert "Raise" not in text


def test_all_name_a_full_disk(admin_client):
    def refuse_space(execute, sql, params, many, context):
        if "tenantfair_disk_probe" in sql:
            sql = "DO $$ BEGIN RAISE disk_full; END $$"
        return execute(sql, params, many, context)

    Run.objects.exclude(claim_token=None).delete()
    WorkerStatus.objects.update(busy=0)
    assert causes()[1] is None

    with connection.execute_wrapper(refuse_space):
        (alert,) = admin_client.get(DASHBOARD_URL).context["alerts"]
        texts = [*health().splitlines(), " ".join(alert), str(runs.explain_tenant("globex"))]

    for text in texts:
        assert "The database's disk is full" in text
