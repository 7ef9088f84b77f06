"""The last release starts and works on today's schema, so that the code alone can be rolled back."""

import pytest
from django.db import connection, connections, transaction
from django.db.models.functions import Now

from tenantfair import claim, policy, runs
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.install.sites import running_site, without_additions
from tests.support.db.domains import migrate, scratch_alias
from tests.support.db.snapshot import dump
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread, until_someone_waits_for
from tests.support.releases import LAST_RELEASE, LAST_SITE
from tests.support.tasks import echo

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def alias():
    with scratch_alias("tf_rollback") as alias:
        yield alias


@pytest.fixture
def new(tmp_path, alias):
    with running_site(LAST_SITE, tmp_path / "new", None, default=alias) as call:
        call("install")
        yield call


@pytest.fixture
def old(tmp_path, alias, new):
    with running_site(LAST_SITE, tmp_path / "old", LAST_RELEASE, default=alias) as call:
        yield call


def test_its_commands_start_and_leave_the_schema_alone(old, alias):
    before = dump(alias)

    for line in ("migrate --check", "migrate", "check --database=default", "tenantfair_doctor --fix"):
        old("succeed", line)
    code, said = old("manage", "tenantfair_doctor --reinstall")

    # It refuses as soon as there is a migration that it does not know.
    assert code == 0 or (code == 78 and "whose functions this version would overwrite" in said), said
    assert dump(alias) == before


def test_it_reads_and_finishes_what_todays_code_has_left(old, new):
    sent = new("populate")

    released = old("read_back")
    assert without_additions(new("read_back"), released) == released
    assert old("open_the_admin") == [200]
    old("serve_requests")
    old("finish", sent, "--processes=1 --max-tasks=15")

    for site in (old, new):
        site("succeed", "tenantfair_doctor")


def test_its_workers_serve_a_limited_queue_and_keep_its_limit(old, new, alias):
    new("succeed", "tenantfair_caps limit llm --rate 1/d --burst 3")
    rows = Run.objects.using(alias).filter(queue_name="llm")
    for tenant in "aaaab":
        rows.create(
            tenant_id=tenant, task_path=f"{LAST_SITE}.echo", args=[1], queue_name="llm", wake_at=Now()
        )

    old("succeed", "tenantfair_worker --batch")

    assert sorted(run.tenant_id for run in rows.filter(status="completed")) == ["a", "a", "b"]


def test_it_works_with_a_queue_that_has_its_own_turns(old, alias, settings):
    settings.TENANTFAIR = {"DEFAULTS": "0.8", "QUEUE_TURNS": ["slow"]}
    policy.synchronize(using=alias)
    rows = Run.objects.using(alias).filter(tenant_id="a")
    for queue in ["slow"] * 5 + ["default"]:
        rows.create(tenant_id="a", task_path=f"{LAST_SITE}.echo", args=[1], queue_name=queue, wake_at=Now())

    old("succeed", "tenantfair_worker --batch --concurrency=1 --reserve=0")

    queues = [run.queue_name for run in rows.filter(status="completed").order_by("started_at")]
    assert (len(queues), "default" in queues[:2]) == (6, True)
    for line in ("tenantfair_doctor", "tenantfair_caps list"):
        old("succeed", line)


def test_its_workers_keep_the_order_of_a_serial_key(old, alias):
    rows = Run.objects.using(alias).filter(serial_key="k")
    for priority in range(5):
        rows.create(
            tenant_id="a",
            task_path=f"{LAST_SITE}.echo",
            args=[1],
            serial_key="k",
            status="waiting",
            priority=priority,
        )

    old("succeed", "tenantfair_worker --batch")

    assert [(run.status, run.priority) for run in rows.order_by("finished_at")] == [
        ("completed", n) for n in range(5)
    ]
    old("succeed", "tenantfair_doctor")


def test_a_data_migration_that_depends_on_the_last_release_can_still_enqueue(alias):
    migrate(alias, "0015")
    new = runs.NewRun(task=echo, tenant_id="a")

    runs.enqueue(echo, tenant_id="a", using=alias)
    runs.enqueue(echo, tenant_id="a", unique_key="u", using=alias)
    runs.enqueue_many([new, new], using=alias)

    migrate(alias)
    assert len(drain(using=alias)) == 4


def test_rolling_forward_needs_no_migration_and_finishes_what_it_has_left(old, new):
    sent = old("populate")

    new("succeed", "migrate --check")
    new("finish", sent)
    new("succeed", "tenantfair_doctor")


def test_a_poll_that_waits_for_the_reverse_of_a_migration_succeeds(alias):
    migrate(alias)
    policy.synchronize(using=alias)
    Run.objects.using(alias).create(tenant_id="a", task_path="shop.task", wake_at=Now())
    connection.ensure_connection()

    def check():
        connections[alias].connect()
        return claim.next_claim_in(using=alias)

    for target in ("0023", "0022", "0021", "0020", "0019", "0018", "0016", "0015", "0014", "0013"):
        if target == "0016":
            migrate(alias, "0017")  # drops an index concurrently, for which no poll waits
        with transaction.atomic(alias):
            migrate(alias, target)
            poll = in_django_thread(check)
            until_someone_waits_for(connections[alias].connection, connection.connection)
        assert poll.result(LONGEST_WAIT_SECONDS) == 0


def test_it_certifies_the_claims_of_its_workers(old):
    code, said = old("certify_a_worker")

    assert code == 0, said
