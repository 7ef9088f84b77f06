"""The last release starts and works on today's schema, so that the code alone can be rolled back."""

import secrets

import pytest
from django.db.models.functions import Now

from tenantfair import policy
from tenantfair.models import Policy, Run, WorkerStatus
from tests.install.sites import around_each_commit, running_site, without_additions
from tests.support.db.domains import migrate, scratch_alias
from tests.support.db.rows import in_background
from tests.support.db.snapshot import dump
from tests.support.releases import LAST_RELEASE, LAST_SITE, SITES
from tests.support.worker_parts import until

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


def test_its_workers_and_todays_agree_that_the_same_settings_are_the_same(old, new, alias):
    for site in (old, new):
        site("succeed", "tenantfair_worker --batch")

    assert len(Policy.objects.using(alias).get().settings_history) == 1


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
    settings.TENANTFAIR = {"QUEUE_TURNS": ["slow"]}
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


def test_its_workers_finish_runs_with_metadata_and_leave_it(old, alias):
    rows, given = Run.objects.using(alias), [{"language": "fr"}, {"x": secrets.token_urlsafe(3000)}]
    for each in given:
        rows.create(tenant_id="a", task_path=f"{LAST_SITE}.echo", args=[1], wake_at=Now(), metadata=each)

    old("succeed", "tenantfair_worker --batch")

    found = rows.filter(tenant_id="a").order_by("pk").values_list("status", "metadata")
    assert list(found) == [("completed", each) for each in given]


def test_its_workers_keep_a_tenants_pause_in_a_queue(old, alias):
    rows = Run.objects.using(alias)
    policy.pause("a", queue="default", using=alias)
    for tenant in "ab":
        rows.create(tenant_id=tenant, task_path=f"{LAST_SITE}.echo", args=[1], wake_at=Now())

    old("succeed", "tenantfair_worker --batch")

    assert dict(rows.filter(tenant_id__in="ab").values_list("tenant_id", "status")) == {
        "a": "running",
        "b": "completed",
    }
    old("succeed", "tenantfair_explain --tenant a")


def test_rolling_forward_needs_no_migration_and_finishes_what_it_has_left(old, new):
    sent = old("populate")

    new("succeed", "migrate --check")
    new("finish", sent)
    new("succeed", "tenantfair_doctor")


def test_it_works_at_every_step_of_the_upgrade_and_todays_code_finishes_its_work(tmp_path, alias):
    with (
        running_site(LAST_SITE, tmp_path / "old", LAST_RELEASE, default=alias) as old,
        running_site(LAST_SITE, tmp_path / "new", None, default=alias) as new,
    ):
        old("install")
        sent = old("populate")
        assert new("manage", "tenantfair_worker --batch")[0] == 78

        with around_each_commit(alias, lambda: old("serve_requests")):
            migrate(alias)

        assert old("serve_requests") == ["queued", "queued", "open", "queued"]
        new("finish", sent)


def test_a_running_worker_of_an_older_release_stops_with_78(tmp_path, alias):
    older = list(SITES)[-2]
    with running_site(SITES[older], tmp_path / "older", older, default=alias) as site:
        site("install")
        worker = in_background(site, "manage", "tenantfair_worker")
        until(WorkerStatus.objects.using(alias).exists, "the worker has started")

        migrate(alias)

        code, said = worker.result(timeout=120)
        assert (code, "which this version does not have" in said) == (78, True), said


def test_it_certifies_the_claims_of_its_workers(old):
    code, said = old("certify_a_worker")

    assert code == 0, said
