"""The manual's recipes do what their pages promise."""

import json
import logging
import re
import sys
import threading
from calendar import monthrange
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest.mock import Mock, patch
from uuid import uuid4
from zoneinfo import ZoneInfo

import pytest
from asgiref.sync import async_to_sync
from django.core.checks import run_checks
from django.db import transaction
from django.test import override_settings
from django.utils import timezone, translation

from tenantfair import policy, runs, task
from tenantfair.claim import claim_due
from tenantfair.exceptions import DoNotRetry, RunExists
from tenantfair.models import Run
from tenantfair.periodic.schedules import Cron
from tenantfair.tenants import tenant
from tenantfair.testing import drain, make_context
from tenantfair.worker import Worker
from tests.docs.test_examples import Page
from tests.policy.support import queue
from tests.support.docs_pages import DOCS, blocks, section
from tests.support.factories import LONG_AGO, claim
from tests.support.tasks import add
from tests.support.worker_parts import until

pytestmark = [pytest.mark.slow, pytest.mark.django_db]


@contextmanager
def files_of(path, heading=None):
    """Make the modules of a page or of one section importable, and put its settings in force."""
    with ExitStack() as stack:
        page = Page(DOCS / path, stack)
        for block in blocks(DOCS / path):
            if block.file and (heading is None or block.text in section(DOCS / path, heading)):
                page.run(block)
        yield


@pytest.fixture
def recipes(db):
    with files_of("tasks/recipes.md"):
        yield


@contextmanager
def two_threads(release):
    """Run a worker. At the end, set the event that its tasks may be waiting for."""
    worker = Worker(concurrency=2, interval=0.05)
    with ThreadPoolExecutor(1) as executor:
        running = executor.submit(worker.run)
        try:
            yield
        finally:
            release.set()
            worker.stop()
        assert running.result() == 0


def test_a_plan_applies_before_any_worker_and_to_queued_runs(db):
    def started():
        return Counter(lease.queue_name for lease in claim_due(32, allow_in_transaction=True).leases)

    with files_of("sharing/caps.md", "Caps by plan"):
        apply_plan = sys.modules["shop.plans"].apply_plan
        apply_plan("acme", "free")
        queue("acme", 5, queue_name="exports", priority=1)
        queue("acme", 25)
        policy.synchronize()

        assert started() == {"exports": 1, "default": 9}
        apply_plan("acme", "pro")
        assert started() == {"exports": 2, "default": 8}
        assert policy.inspect("acme").weight == 2


def test_the_outbox_sends_committed_events_in_order_through_failures(recipes, admin_user):
    recipe = sys.modules["shop.outbox"]
    recipe.post = Mock(side_effect=[ConnectionError, None, None])
    with tenant("acme"):
        recipe.change_email(admin_user.pk, "first")
        with transaction.atomic():
            recipe.change_email(admin_user.pk, "rolled back")
            transaction.set_rollback(True)
        recipe.change_email(admin_user.pk, "second")

    drain(now="1m")

    calls = recipe.post.call_args_list
    assert [call.args[1]["email"] for call in calls] == ["first", "first", "second"]
    refused, repeated, second = (call.kwargs["idempotency_key"] for call in calls)
    assert refused == repeated != second


@pytest.fixture
def events(recipes):
    recipe = sys.modules["shop.events"]
    recipe.MOST_EVENTS, recipe.post = 3, Mock()
    return recipe


def test_small_items_are_sent_together_for_each_tenant(events):
    for name, payloads in (("acme", [1, 2, 3, 4]), ("globex", [5])):
        with tenant(name):
            for payload in payloads:
                events.track(payload)

    assert len(drain(now="1m")) == 2
    assert sorted(call.args[0] for call in events.post.call_args_list) == [[1, 2, 3], [4], [5]]


def test_small_items_survive_a_failed_call(events):
    events.post.side_effect = [ConnectionError, None]
    with tenant("acme"):
        events.track(1)
    drain(now="1m")

    assert [call.args[0] for call in events.post.call_args_list] == [[1], [1]]
    assert not events.PendingEvent.objects.exists()


def test_a_small_item_that_arrives_after_the_tasks_last_look_is_sent_too(events):
    def read_and_be_overtaken(rows):
        found = list(rows)
        if not found and events.post.call_count == 1:
            events.track(2)
        return found

    events.list = read_and_be_overtaken
    with tenant("acme"):
        events.track(1)

    assert len(drain(now="1m")) == 2
    assert [call.args[0] for call in events.post.call_args_list] == [[1], [2]]


@pytest.mark.parametrize(("turns", "reports_ahead"), [(None, range(3)), ([], range(39, 41))])
def test_a_mail_passes_the_reports_of_the_first_periodic_example(settings, turns, reports_ahead):
    tenants = [f"tenant-{number:02}" for number in range(40)]
    with files_of("tasks/periodic.md"):
        sys.modules["shop.tasks"].active_tenants = lambda: tenants
        chosen = dict(settings.TENANTFAIR)
        chosen["PERIODIC"] = {"morning-report": chosen["PERIODIC"]["morning-report"]}
        with override_settings(TENANTFAIR=chosen if turns is None else chosen | {"QUEUE_TURNS": turns}):
            drain(now="0s")
            drain(now="25h", queues=["default"])  # fires the tick, and leaves its reports in the queue
            Run.objects.update(wake_at=LONG_AGO)
            mail = runs.enqueue(add, args=[1], tenant_id=tenants[-1])
            order = [claim().leases[0].run_id for _ in range(41)]  # threads become free one by one

    assert order.index(mail) in reports_ahead


@pytest.mark.parametrize("zone", ["UTC", "Pacific/Auckland", "Pacific/Honolulu"])
def test_wages_are_paid_every_other_monday(settings, zone):
    with files_of("tasks/periodic.md"):
        wages = {"wages": settings.TENANTFAIR["PERIODIC"]["wages"] | {"timezone": zone}}
        first = sys.modules["shop.payroll"].FIRST_MONDAY
        with override_settings(TENANTFAIR=settings.TENANTFAIR | {"PERIODIC": wages}):
            for week in range(7):
                drain(now=f"{7 * week}d")

    paid = Run.objects.filter(result="paid").values_list("tick", flat=True)
    assert [(tick.astimezone(ZoneInfo(zone)).date() - first).days % 14 for tick in paid] == [0] * 3
    assert Run.objects.filter(result="skipped").count() == 3


def test_a_fixed_id_stays_taken_after_a_failure_until_the_run_is_retried(django_user_model):
    with files_of("tasks/repeating.md"):
        activate, run_id = sys.modules["shop.tasks"].activate, uuid4()
        enqueue = partial(runs.enqueue, activate, args=[404], tenant_id="acme", run_id=run_id, retry_limit=0)
        enqueue()
        drain()
        assert runs.get(run_id).state == "failed"
        with pytest.raises(RunExists):
            enqueue()
        django_user_model.objects.create(pk=404)
        runs.retry(run_id)
        drain()

    assert runs.get(run_id).state == "completed"


def test_a_named_step_is_not_repeated_by_a_retry(recipes):
    recipe = sys.modules["shop.steps"]
    recipe.charge, recipe.ship = Mock(return_value="P-1"), Mock(side_effect=[ConnectionError, "S-1"])
    result = recipe.fulfil.using(tenant="acme").enqueue(7)
    drain(now="1m")
    assert (runs.get(result.id).result, recipe.charge.call_count) == ("S-1", 1)
    recipe.ship.assert_called_with(7, "P-1")


@pytest.fixture
def refusals():
    with files_of("sharing/rates.md"):
        yield


@pytest.mark.parametrize(
    ("header", "seconds"), [("5", 5), ("86400", 3600), ("0", 1), ("Fri, 01 Jan 2100 00:00:00 GMT", 30)]
)
def test_a_refused_account_waits_and_other_customers_go_on(refusals, header, seconds):
    recipe = sys.modules["shop.contacts"]
    refusal = Mock(status_code=429, headers={"Retry-After": header})
    recipe.call_crm = Mock(side_effect=[refusal, *[Mock(text="saved")] * 4])
    results = [recipe.push_contact.using(tenant=name).enqueue(1) for name in ["acme"] * 3 + ["globex"]]

    refused, *later = drain(now="2h")

    assert refused.wait() == timedelta(seconds=seconds)
    assert [each.lease.tenant_id for each in later] == ["globex", "acme", "acme", "acme"]
    assert later[1].lease.claimed_at - refused.lease.claimed_at >= refused.wait()
    assert {runs.get(each.id).result for each in results} == {"saved"}


def test_each_host_gets_three_calls_at_a_time(recipes):
    policy.synchronize()
    for host in ("a.example", "b.example"):
        for page in range(20):
            sys.modules["shop.crawling"].fetch.using(tenant="acme").enqueue(f"https://{host}/{page}")

    leases = claim_due(40, allow_in_transaction=True).leases

    assert Counter(lease.args[0].split("/")[2] for lease in leases) == {"a.example": 3, "b.example": 3}


@pytest.mark.parametrize(("header", "seconds"), [("5", 5), ("Fri, 01 Jan 2100 00:00:00 GMT", 30)])
def test_a_refused_run_is_retried_when_the_service_says(refusals, header, seconds):
    recipe = sys.modules["shop.translations"]
    recipe.call_service = Mock(return_value=Mock(status_code=429, headers={"Retry-After": header}))
    recipe.translate.using(tenant="acme").enqueue("text")

    assert [outcome.wait() for outcome in drain()] == [timedelta(seconds=seconds)]


def test_a_request_above_the_largest_takes_no_tokens(recipes, django_assert_num_queries):
    with django_assert_num_queries(0), pytest.raises(DoNotRetry):
        sys.modules["shop.tokens"].wait_for_tokens(10_001)


def test_a_repeated_run_is_billed_once(recipes):
    billing = sys.modules["shop.billing"]
    contexts = [make_context(add, tenant_id=name) for name in ("acme", "acme", "globex")]
    for context in contexts * 2:
        billing.record_usage(context, 100)
    rows = billing.usage_by_tenant(LONG_AGO, timezone.now())
    assert {(row["tenant"], row["runs"], row["tokens"]) for row in rows} == {
        ("acme", 2, 200),
        ("globex", 1, 100),
    }


@pytest.mark.django_db(transaction=True)
@pytest.mark.urls("shop.urls")
def test_the_progress_bar_follows_the_run_to_its_end(recipes, client):
    release = threading.Event()
    sys.modules["shop.exports"].write_page = lambda export_id, number: number < 10 or release.wait()

    with tenant("acme"):
        url = client.post("/exports/").url
        assert 'value="0"' in client.get(url).text
        with two_threads(release):
            until(lambda: 'value="10" max="40"' in client.get(url).text, "the bar shows ten pages")
            assert "Refresh" in client.get(url)
        drain()
        assert client.get(url).text == "completed"
        assert "Refresh" not in client.get(url)


@pytest.mark.urls("shop.urls")
def test_the_progress_bar_shows_only_the_tenants_own_runs(recipes, client):
    with tenant("acme"):
        url = client.post("/exports/").url

    assert client.get(url).status_code == 404
    with tenant("globex"):
        assert client.get(url).status_code == client.post(url).status_code == 404
    assert Run.objects.get().finished_at is None


@pytest.mark.urls("shop.urls")
def test_an_older_end_that_is_retried_leaves_the_row_alone(recipes, client):
    with tenant("acme"):
        url = client.post("/exports/").url
        run = Run.objects.get()
        Run.objects.update(status="failed", wake_at=None, finished_at=timezone.now())
        with patch("shop.exports.Export", Mock(**{"objects.filter.side_effect": DoNotRetry})):
            (failed_mark,) = drain()
        for run_id in (run.run_id, failed_mark.lease.run_id):
            runs.retry(run_id)
            assert drain()
        run.delete()
        assert client.get(url).text == "completed"


def test_an_async_view_enqueues_an_async_task(rf, admin_user):
    with files_of("tasks/writing.md"):
        response = async_to_sync(sys.modules["shop.counting"].start_count)(rf.post("/"))
        drain()

    assert runs.get(json.loads(response.content)["id"]).result == 1


def test_the_settings_of_the_checklist_answer_the_deployment_checks():
    def warnings():
        found = {message.id for message in run_checks(include_deployment_checks=True)}
        return found & {"tenantfair.W009", "tenantfair.W010"}

    assert len(warnings()) == 2
    with files_of("running/postgresql.md", "Delete old tasks"), files_of("running/checklist.md"):
        assert not warnings()


def test_the_caps_for_memory_hold_for_one_tenant_and_for_all():
    def started(*tenants):
        slow = add.using(queue_name="slow")
        runs.enqueue_many(runs.NewRun(task=slow, args=[1], tenant_id=name) for name in tenants * 20)
        return len(claim_due(20, allow_in_transaction=True).leases)

    with files_of("running/deploy.md", "How much memory"):
        policy.synchronize()
        assert (started("acme"), started("globex", "initech")) == (3, 1)


def test_spread_reports_keep_their_offsets_and_a_second_attempt_adds_none():
    with files_of("sharing/slow-work.md"):
        schedule = sys.modules["shop.mornings"].schedule_reports
        for day in (LONG_AGO, LONG_AGO + timedelta(days=1)):
            context = make_context(schedule, tick=day)
            schedule.call(context), schedule.call(context)
    offsets = [(run.wake_at - LONG_AGO).seconds for run in Run.objects.order_by("pk")]
    assert offsets[:2] == offsets[2:]
    assert (len(set(offsets)), max(offsets) < 3600) == (2, True)


@task
def chatter():
    logging.getLogger("shop").warning("working")


def test_a_tasks_own_log_lines_name_its_run(recipes, caplog, monkeypatch):
    monkeypatch.setattr(caplog.handler, "filters", [sys.modules["shop.logs"].RunFilter()])
    run_id = chatter.using(tenant="acme").enqueue().id
    drain()
    chatter.call()
    assert [record.run for record in caplog.records if record.name == "shop"] == [run_id, "-"]


def test_a_view_its_task_and_the_workers_line_share_the_requests_id(transactional_db, caplog, monkeypatch):
    def view(request):
        logging.getLogger("shop").warning("asked")
        chatter.using(tenant="acme").enqueue()

    caplog.set_level(logging.INFO, "tenantfair")
    with files_of("tasks/recipes.md", "A request's id in your log lines"):
        recipe = sys.modules["shop.request_ids"]
        monkeypatch.setattr(caplog.handler, "filters", [recipe.RequestIdFilter()])
        for _ in range(2):
            recipe.request_id_middleware(view)(None)
        assert Worker(until_idle=True).run() == 0
        chatter.call()

    lines = {}
    for record in caplog.records:
        if record.name == "shop" or getattr(record, "event", None) == "run_settled":
            lines.setdefault(record.request_id, []).append(getattr(record, "outcome", record.msg))
    assert lines.pop("-") == ["working"]
    assert list(lines.values()) == [["asked", "working", "completed"]] * 2


def test_a_mail_has_the_language_of_its_request(recipes):
    for language in ("de", "en"):
        with tenant("acme"), translation.override(language):
            sys.modules["shop.greetings"].ask_for_reset("ada@example.com")

    with patch.object(sys.modules["shop.greetings"], "send_mail") as send_mail:
        drain(raise_errors=True)

    assert [call.args[0] for call in send_mail.call_args_list] == ["Passwort zurücksetzen", "Password reset"]


@pytest.mark.parametrize(
    ("end", "outcome"), [(None, runs.Completed), (SystemExit(0), runs.Completed), (SystemExit(1), runs.Retry)]
)
def test_a_scheduled_command_fails_only_by_its_exit_code(recipes, end, outcome):
    drain(now="0s")
    with patch("django.contrib.sessions.backends.db.SessionStore.clear_expired", side_effect=end) as clear:
        assert type(drain(now="25h")[0]) is outcome
    assert clear.called


def test_a_payout_that_has_timed_out_ignores_a_late_approval_after_an_operators_retry():
    with files_of("tasks/long-tasks.md", "Wait for a signal"):
        pay_out = sys.modules["shop.approvals"].pay_out
        run_id = runs.enqueue(pay_out, args=[100], tenant_id="acme", retry_limit=0)
        with patch("builtins.print", side_effect=OSError):
            drain(now="4 days")
        runs.retry(run_id)
        runs.signal(run_id, {"approved": True})
        drain()

    assert runs.get(run_id).result == 0


browsing = threading.local()


@task(retry_limit=0)
def name_the_browser():
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        browsing.name = playwright.chromium.name
    return browsing.name


@pytest.mark.django_db(transaction=True)
def test_a_task_that_stops_playwright_can_start_it_in_each_run(monkeypatch):
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
    ids = [runs.enqueue(name_the_browser, tenant_id="acme") for _ in range(3)]

    Worker(until_idle=True, concurrency=1).run()

    assert [runs.get(each).result for each in ids] == ["chromium"] * 3


def test_a_fan_out_beyond_its_quota_sends_each_item_once():
    policy.configure("acme", max_backlog=5)
    with files_of("sharing/quotas.md"):
        newsletters = sys.modules["shop.newsletters"]
        parent = runs.enqueue(newsletters.send_all, args=[list(range(14))], tenant_id="acme")
        for hours in range(1, 5):
            drain(now=f"{hours}h")

    assert (runs.get(parent).state, runs.get(parent).failures) == ("completed", 0)
    assert sorted(run.args[0] for run in Run.objects.exclude(run_id=parent)) == list(range(14))


def test_a_backfill_takes_two_threads_and_nothing_of_a_customers_cap(recipes):
    policy.synchronize()
    policy.put_override("acme", 1)
    batch_id = sys.modules["shop.backfills"].start_backfill(["acme", *range(49)])
    runs.enqueue(add, args=[1], tenant_id="acme")

    leases = claim_due(20, allow_in_transaction=True).leases

    assert sorted(lease.tenant_id for lease in leases) == ["acme", "backfill", "backfill"]
    runs.finish([runs.Completed(lease, None) for lease in leases])
    drain(raise_errors=True)
    assert runs.get_batch(batch_id).completed == 50


def test_an_erasure_finishes_after_the_run_that_is_still_running(recipes, monkeypatch):
    erasing = sys.modules["shop.erasing"]
    monkeypatch.setattr(erasing, "delete_own_rows", deleted := Mock())
    policy.synchronize()
    runs.enqueue_many(
        runs.NewRun(task=add, args=[1], tenant_id="acme", run_after=due) for due in (None, "5s")
    )
    (lease,) = claim_due(1, allow_in_transaction=True).leases

    erasing.close_account("acme")
    assert [type(each) for each in drain(raise_errors=True)] == [runs.Snoozed]
    deleted.assert_not_called()
    assert runs.get(lease.run_id).state == "cancelled", "a long task is asked to stop"
    drain(now="11s", raise_errors=True)
    deleted.assert_not_called()  # the task has not stopped yet
    runs.finish([runs.Completed(lease, None)])
    drain(now="1m", raise_errors=True)

    deleted.assert_called_once_with("acme")
    assert list(Run.objects.values_list("tenant_id", "status")) == [(None, "completed")]


def test_only_the_tenants_recently_completed_runs_of_the_task_run_again():
    earlier = runs.enqueue(add, args=[0], tenant_id="acme")
    for number in (1, 2):
        add.using(tenant="acme", metadata={"number": number}).enqueue(number, right=10)
    runs.enqueue(add, args=[3], tenant_id="globex")
    runs.enqueue(chatter, tenant_id="acme")
    runs.cancel(runs.enqueue(add, args=[4], tenant_id="acme"))
    drain(raise_errors=True)
    Run.objects.filter(run_id=earlier).update(finished_at=LONG_AGO)

    with files_of("on-call/runbook.md", "Run completed runs again"):
        new = sys.modules["shop.reruns"].run_again(add, "acme", LONG_AGO + timedelta(days=1))
    drain(raise_errors=True)

    assert [(run.tenant_id, run.result, run.metadata) for run in map(runs.get, new)] == [
        ("acme", 11, {"number": 1}),
        ("acme", 12, {"number": 2}),
    ]


def test_a_tasks_memory_limit_spares_the_process_of_a_test():
    with files_of("running/deploy.md", "Limit one task's memory"), patch("resource.setrlimit") as limit:
        sys.modules["shop.uploads"].import_upload.using(tenant="acme").enqueue(1)
        assert len(drain(raise_errors=True)) == 1

    limit.assert_not_called()


def test_the_31st_skips_five_months_and_the_last_day_none():
    def days_of_a_year(cron):
        schedule, tick = Cron(cron, ZoneInfo("UTC")), datetime(2027, 1, 1, tzinfo=UTC)
        while (tick := schedule.after(tick)).year == 2027:
            yield tick.day

    fixed, last = re.findall(r"`(0 8 .*?)`", section(DOCS / "tasks/periodic.md", "The last day of a month"))

    assert list(days_of_a_year(fixed)) == [31] * 7
    assert list(days_of_a_year(last)) == [monthrange(2027, month)[1] for month in range(1, 13)]


def test_a_job_of_rq_keeps_its_time_limit_and_its_retries(recipes):
    converting = sys.modules["shop.converting"]
    run = runs.get(converting.start_conversion("acme").id)

    assert (run.timeout, run.retry_limit) == (600, 2)
    assert converting.convert.options.retry_delay(2) == timedelta(seconds=30)
