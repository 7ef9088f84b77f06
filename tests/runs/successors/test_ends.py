"""Each stored end of a run gives exactly one run of its `on_end` task."""

import pickle
from datetime import timedelta
from secrets import token_hex

import pytest
from django.core.management import call_command
from django.db import transaction
from django.db.models import Count
from django.urls import reverse
from django.utils import timezone

from tenantfair import InvalidTask, doctor, leases, policy, runs, task
from tenantfair.backend import task_options
from tenantfair.claim import claim_due
from tenantfair.compat import TaskError
from tenantfair.db import Database
from tenantfair.exceptions import BacklogFull, InvalidRun
from tenantfair.execution import Ended
from tenantfair.models import PeriodicTask, Policy, Run
from tenantfair.runs import NewRun
from tenantfair.runs.successors import follow_ups
from tenantfair.runs.upkeep import expiring
from tenantfair.testing import assert_enqueued, drain, make_context
from tests.runs.successors.test_follow_ups import request
from tests.support.admin_pages import page_of, person, run_url
from tests.support.db.rows import connect
from tests.support.ends import enqueue, mark, process
from tests.support.factories import LONG_AGO
from tests.support.tasks import echo
from tests.support.worker_parts import run_until_idle

pytestmark = pytest.mark.django_db(transaction=True)

DATABASE = Database("default")
ERROR = {"exception_class_path": "builtins.ValueError", "traceback": "no"}


@task(on_end=mark, unique_key=lambda name: "k", debounce=0)
def debounced(name): ...


@task
def announce():
    echo.enqueue()


@task(on_end=announce)
def announced(): ...


@task(on_end=announce)
def with_any_arguments(*args): ...


@pytest.fixture(autouse=True)
def _policy():
    policy.synchronize()


def claim_one():
    granted = claim_due(10).leases
    assert len(granted) == 1
    return granted[0]


def poison(run_id):
    Run.objects.filter(run_id=run_id).update(claim_attempts=99)
    assert claim_due(10).poisoned


def reap(run_id):
    claim_one()
    Policy.objects.update(lease_recovery="manual")
    Run.objects.update(claim_attempts=99, claimed_at=LONG_AGO)
    leases.reap("test")


def cancel_after_the_task_has_returned(run_id):
    lease = claim_one()
    runs.cancel(run_id)
    runs.finish([runs.Completed(lease, None)])


def retry_once(run_id):
    runs.finish([runs.Retry(claim_one(), ERROR, timedelta(0))])


def expire(run_id):
    Run.objects.update(expires_at=LONG_AGO)


def claim_too_late(run_id):
    expire(run_id)
    runs.finish([runs.Expired(claim_one())])


def fail(run_id):
    runs.finish([runs.Failed(claim_one(), ERROR)])


def cancel_in_bulk(run_id):
    retry_once(run_id)
    runs.cancel_many(tenant_id="acme")


# Ends


@pytest.mark.parametrize(
    ("end", "state", "error"),
    [
        (retry_once, "completed", None),
        (fail, "failed", "builtins.ValueError"),
        (poison, "poisoned", None),
        (reap, "poisoned", None),
        (runs.cancel, "cancelled", None),
        (cancel_after_the_task_has_returned, "cancelled", None),
        (cancel_in_bulk, "cancelled", "builtins.ValueError"),
        (expire, "expired", "tenantfair.exceptions.RunExpired"),
        (claim_too_late, "expired", "tenantfair.exceptions.RunExpired"),
    ],
)
def test_each_kind_of_end_is_told_once_and_truthfully(told, end, state, error):
    run_id = enqueue("a")
    end(run_id)
    drain()
    for run in Run.objects.all():
        run.save()
    drain()

    assert told == [("a", state)]
    (run,) = assert_enqueued(mark)
    assert (run.result, run.retry_limit) == (["acme", str(run_id), error, False], 7)


def test_an_end_that_is_rolled_back_is_not_told(told):
    run_id = enqueue()
    with transaction.atomic():
        runs.cancel(run_id)
        transaction.set_rollback(True)
    drain()
    assert told == [("", "completed")]


def test_the_end_outlasts_the_pruning_of_its_run():
    run_id = enqueue(tenant=runs.TENANTLESS, fails=True)
    fail(run_id)
    Run.objects.all().delete()
    assert [outcome.result for outcome in drain()] == [[None, str(run_id), "builtins.ValueError", True]]


def test_a_claim_that_poisons_a_run_does_not_wait_for_its_tenants_count():
    run_id = enqueue()
    with connect() as session, session.transaction():
        session.execute("SELECT FROM tenantfair_schedule FOR NO KEY UPDATE")
        poison(run_id)
    assert follow_ups.count_ends(DATABASE, "acme") == 1


def test_a_malformed_on_end_stops_neither_a_claim_nor_another_tenants_end(told):
    run_id = enqueue()
    Run.objects.update(on_end=[1])
    poison(run_id)
    enqueue("b", "globex")
    drain()
    assert told == [("b", "completed")]


@pytest.mark.slow
def test_a_worker_that_ends_when_idle_tells_the_last_end(told):
    enqueue("a")
    assert (run_until_idle(), told) == (0, [("a", "completed")])


def test_the_fifo_engine_tells_ends_too(settings, told):
    settings.TENANTFAIR = {"ENGINE": "fifo", "TENANT_MODE": "none"}
    Policy.objects.update(admission_mode="legacy")
    poison(enqueue("a", runs.TENANTLESS))
    drain()
    assert told == [("a", "poisoned")]


# Ways to enqueue


def test_every_way_to_enqueue_keeps_the_option(told):
    def new(name, **options):
        return NewRun(task=process, args=[name], tenant_id="acme", **options)

    plain = NewRun(task=echo, tenant_id="acme")
    pickle.loads(pickle.dumps(process.using(tenant="acme"))).enqueue("a")
    runs.enqueue_many([new("b"), plain, new("c", serial_key="s")])
    runs.enqueue_many([new("d", unique_key="u"), plain, new("absorbed", unique_key="u")])
    runs.enqueue_batch([new("e")], then=[new("f", kwargs={"fails": True})], on_failure=new("g"))
    PeriodicTask.objects.create(tenant="acme", name="n", task=process.module_path, args=["h"], every=60)
    drain(now="90s")

    assert sorted(told) == [(name, "failed" if name == "f" else "completed") for name in "abcdefgh"]
    assert doctor.examine().findings == ()


def test_a_follow_up_keeps_the_option(told):
    debounced.using(tenant="acme").enqueue("a")
    lease = claim_one()
    debounced.using(tenant="acme").enqueue("b")
    runs.finish([runs.Completed(lease, None)])
    drain()
    assert told == [("a", "completed"), ("b", "completed")]


def test_a_superseded_run_is_told_before_the_one_that_does_its_work(told):
    with request(lambda: debounced.using(tenant="acme").enqueue("second")):
        debounced.using(tenant="acme").enqueue("first")
    drain()
    assert told == [("second", "cancelled"), ("first", "completed")]


def test_a_cancelled_batch_tells_the_ends_of_its_members(told):
    batch_id = runs.enqueue_batch([NewRun.of(process, "a")], then=[NewRun.of(process, "b")], tenant_id="acme")
    runs.cancel_batch(batch_id)
    drain()
    assert told == [("a", "cancelled")]


# Order


def test_the_ends_of_a_retried_run_are_told_in_order_even_if_the_first_needs_a_retry(told):
    run_id = enqueue()
    fail(run_id)
    with transaction.atomic():
        runs.retry(run_id)
        Run.objects.update(wake_at=None, poisoned_at=timezone.now(), poison_reason="test")
        runs.cancel(run_id)
    follow_ups.create_all(DATABASE)
    runs.finish([runs.Retry(claim_one(), ERROR, timedelta(hours=1))])

    assert drain() == []
    drain(now="2h")
    assert [state for _, state in told] == ["failed", "poisoned", "cancelled"]


@pytest.mark.parametrize("key", ["serial_key", "unique_key"])
def test_the_ends_of_one_key_wait_for_each_other_and_for_no_other(told, key):
    for name, value in (("first", "k"), ("second", "k"), ("other", "x")):
        runs.cancel(enqueue(name, **{key: value}))
    with connect() as other_worker, other_worker.transaction():
        other_worker.execute("SELECT FROM tenantfair_absorbed ORDER BY id LIMIT 1 FOR UPDATE")
        drain()
    drain()
    assert [name for name, _ in told] == ["other", "first", "second"]


def test_a_step_of_the_clock_does_not_reorder_ends(told):
    runs.cancel(enqueue("first", serial_key="k"))
    DATABASE.raw(
        "UPDATE tenantfair_absorbed SET run = run || jsonb_build_object('enqueued_at', now() + '1h')"
    )
    runs.cancel(enqueue("second", serial_key="k"))
    drain()
    assert [name for name, _ in told] == ["first", "second"]


@pytest.mark.parametrize(("own", "others"), [(0, 0), (-5, 0), (100, 100)])
def test_it_starts_before_its_tenants_backlog(own, others):
    enqueue("earlier", priority=others)
    run_id = enqueue("cancelled", priority=own)
    enqueue("later", priority=others)
    runs.cancel(run_id)
    first = drain()[0]
    assert (type(first), first.lease.args) == (runs.Completed, ["cancelled"])


# Limits and bulk actions


def test_large_arguments_make_a_tenants_turns_shorter():
    for _ in range(10):
        enqueue(token_hex(110_000), expires=LONG_AGO)
    enqueue(tenant="globex", expires=LONG_AGO)

    assert list(filter(None, expiring.expire_in_batches(DATABASE))) == [2, 1, 2, 2, 2, 2]
    assert list(follow_ups.create_in_batches(DATABASE)) == [5, 1, 5]


def test_a_pause_holds_it_back(told):
    policy.pause("acme")
    runs.cancel(enqueue())
    assert drain() == []
    policy.resume("acme")
    drain()
    assert told == [("", "cancelled")]


def test_a_full_backlog_refuses_neither_it_nor_what_it_enqueues():
    result = announced.using(tenant="acme").enqueue()
    enqueue(run_after="1h")
    policy.configure("acme", max_backlog=1)
    runs.cancel(result.id)
    with pytest.raises(BacklogFull):
        enqueue()
    assert [outcome.lease.task_path for outcome in drain()] == [announce.module_path, echo.module_path]


def test_a_bulk_cancel_spares_it_unless_it_names_the_task(capsys):
    runs.cancel(enqueue())
    follow_ups.create_all(DATABASE)
    for filters in ({"tenant_id": "acme"}, {"queue": "default"}, {"state": "due"}, {"task": process}):
        assert runs.cancel_many(**{"tenant_id": runs.ALL_TENANTS, **filters}).matched == 0
    call_command("tenantfair_cancel", "--tenant=acme", "--dry-run")
    assert "Spared 1 run of on_end tasks" in capsys.readouterr().err
    assert runs.cancel_many(tenant_id=runs.ALL_TENANTS, task=mark).changed == 1


@pytest.mark.parametrize(("query", "state"), [("", "queued"), (f"&task={mark.module_path}", "cancelled")])
def test_so_does_the_admins(query, state):
    runs.cancel(enqueue())
    enqueue()
    follow_ups.create_all(DATABASE)
    client = person("view_run", "cancel_run")
    url = f"{reverse('admin:tenantfair_run_cancel_matching')}?scope=acme{query}"
    confirmation = page_of(client.get(url))
    assert ("on_end tasks are left alone" in confirmation.text) == (not query)
    client.post(url, confirmation.fields)
    assert assert_enqueued(mark)[0].state == state


def test_removing_a_tenant_tells_nothing(told):
    enqueue("running")
    lease = claim_one()
    runs.cancel(enqueue("cancelled"))
    follow_ups.create_all(DATABASE)
    enqueue("queued")

    assert runs.remove_tenant("acme", timeout=0).running == 1
    assert follow_ups.count_ends(DATABASE, "acme") == 0
    runs.finish([runs.Completed(lease, None)])
    assert runs.remove_tenant("acme", timeout=0).removed
    assert (drain(), told, Run.objects.count()) == ([], [], 0)


def test_the_pages_of_the_two_runs_link_to_each_other_while_both_exist():
    enqueue()
    client, ended = person("view_run"), Run.objects.get()
    assert mark.module_path in page_of(client.get(run_url(ended.pk))).text
    drain()
    first, second = (run_url(run.pk) for run in Run.objects.order_by("pk"))
    assert second in page_of(client.get(first)).links
    assert first in page_of(client.get(second)).links

    ended.delete()
    assert f"{ended.run_id} completed" in page_of(client.get(second)).text


# Definitions


def renamed(title, *, fails): ...
def by_name(*, name, fails): ...
def too_few(name): ...
def too_many(name, other, *, fails): ...


@pytest.mark.parametrize(
    ("on_end", "message"),
    [
        (renamed, "decorate the function"),
        (mark.module_path, "on_end is a task"),
        (process, "cannot have on_end"),
        (task(too_few), "must take the task's arguments"),
        (task(too_many), "must take the task's arguments"),
        (task_options(unique_key=str)(mark), "unique_key"),
        (task_options(serial_key=str)(mark), "serial_key"),
        (task_options(expires="1h")(mark), "expires"),
        (mark.using(run_after="1h"), "run_after"),
        (mark.using(tenant="acme"), "a tenant"),
    ],
)
def test_an_on_end_task_that_cannot_work_is_refused_at_the_definition(on_end, message):
    with pytest.raises(InvalidTask, match=message):
        task(on_end=on_end)(process.func)


@pytest.mark.parametrize("function", [renamed, by_name])
def test_its_parameters_may_fit_by_position_or_by_name(function):
    assert task(on_end=task(function))(process.func).options.on_end.func is function


def test_a_call_that_does_not_fit_it_is_refused_at_the_enqueue():
    with pytest.raises(InvalidTask, match="on_end"):
        with_any_arguments.using(tenant="acme").enqueue(1)
    assert not Run.objects.exists()


def test_a_project_can_still_name_an_annotation_ended():
    runs.cancel(enqueue())
    counts = Run.objects.filter(task_path=process.module_path).annotate(ended=Count("finished_at"))
    assert counts.get().ended == 1


# Tests of projects


def test_the_immediate_backend_tells_ends(settings, told):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.immediate.ImmediateBackend"}}
    process.using(tenant="acme").enqueue("a")
    process.using(tenant="acme").enqueue("b", fails=True)
    assert told == [("a", "completed"), ("b", "failed")]


def test_make_context_takes_a_state_or_a_whole_end():
    whole = Ended(state="failed", run_id=enqueue(), error=TaskError(**ERROR))
    assert make_context(mark, ended=whole).ended == whole
    assert make_context(mark, ended="expired").ended.state == "expired"
    with pytest.raises(InvalidRun, match="one of completed"):
        make_context(mark, ended="done")
    with pytest.raises(InvalidRun, match="on_end"):
        mark.call(make_context(mark))
