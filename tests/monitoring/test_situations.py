"""Eleven incidents and eight healthy situations, as the banner, the health check and the alerts see them.

Red means that the service fails. Amber is one tenant's trouble, dropped work or a trend. Each situation has
one worker of ten threads, and rows that are aged instead of waited for.
"""

import json
import shutil
from collections import Counter
from io import StringIO

import pytest
import yaml
from django.core.management import CommandError, call_command

from tenantfair import monitoring, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import BacklogFull
from tenantfair.models import AuditEntry, Batch, Run, WorkerStatus
from tenantfair.monitoring import activity, prometheus
from tenantfair.runs.expiring import expire_in_batches
from tenantfair.testing import drain
from tests.contrib.celery import project
from tests.contrib.celery.conftest import celery_project  # noqa: F401 - a fixture
from tests.support import tasks
from tests.support.admin_pages import DASHBOARD_URL
from tests.support.factories import policy_in_force, worker_status
from tests.support.monitoring.alerting import RULES_FILE, promtool
from tests.support.monitoring.figures import add_runs, ago, were_due

pytestmark = [pytest.mark.slow, pytest.mark.django_db]

MINUTE, DAY = 60, 86_400
TASK = "shop.sync"
OTHERS = ["globex", "hooli", "initech", "umbrella", "wonka"]
ERRORS = [{"exception_class_path": "builtins.OSError", "traceback": ""}]


def complete(tenants, each):
    add_runs(tenants, each, "completed", task_path=TASK, finished_at=ago(10))
    activity.record(activity.Tally(completed=len(tenants) * each))


def fail(number):
    add_runs("acme", number, "failed", task_path=TASK, finished_at=ago(5), errors=ERRORS)
    activity.record(activity.Tally(failures=Counter({(TASK, "builtins.OSError"): number})))


def hold_threads(tenants, each, seconds):
    add_runs(tenants, each, "claimed", task_path=TASK, claimed_at=ago(-DAY), last_attempted_at=ago(seconds))
    WorkerStatus.objects.update(busy=len(tenants) * each)


def drain_an_import(threads):
    Run.objects.bulk_create(
        Run(tenant_id="acme", task_path=TASK, wake_at=ago(40 * MINUTE)) for _ in range(5000)
    )
    # The tenant's everyday work goes on arriving.
    add_runs("acme")
    were_due(range(6200, 5000, -30))
    complete(["acme"], 30)
    hold_threads(["acme"], threads, 0)


# Incidents


def a_celery_task_fails_in_a_loop():
    add_runs(OTHERS, 2, "scheduled", task_path="celery:shop.again", failures=6, errors=ERRORS)


def a_celery_task_is_not_registered():
    project.app.send_task("shop.gone")
    drain()


def a_task_kills_its_process():
    add_runs("acme", 1, "poisoned", task_path=TASK, poisoned_at=ago(5))
    complete(OTHERS, 31)


def claims_are_blocked():
    add_runs(OTHERS, 3, wake_at=ago(3 * MINUTE))


def pauses_are_forgotten():
    policy.pause("acme")
    policy.pause_task(TASK)
    add_runs("acme", 3, wake_at=ago(3 * DAY))
    AuditEntry.objects.update(at=ago(3 * DAY))


def all_threads_hang():
    hold_threads(["acme"], 10, 26 * MINUTE)
    add_runs(["acme", *OTHERS], 16, wake_at=ago(25 * MINUTE))


def twice_the_capacity_arrives_for_ten_minutes():
    hold_threads(OTHERS, 2, 0)
    complete(OTHERS, 6)
    for minutes in range(5):
        add_runs(OTHERS, 12, wake_at=ago(minutes * MINUTE))
    were_due(range(0, 300, 30))


def all_runs_of_a_task_expire():
    add_runs("acme", 366, task_path=TASK, expires_at=ago(1))
    assert sum(expire_in_batches(Database("default"))) == 366


def a_quota_refuses_enqueues():
    policy.configure("acme", max_backlog=10)
    hold_threads(["acme"], 10, 0)
    with pytest.raises(BacklogFull):
        runs.enqueue(tasks.echo, tenant_id="acme")


def batches_stay_open():
    for _ in range(2):
        runs.enqueue_batch([runs.NewRun(task=tasks.echo, tenant_id="acme")])
    Run.objects.update(status="waiting", wake_at=None)
    Batch.objects.update(enqueued_at=ago(3 * DAY))


def a_small_tenant_only_fails():
    complete(OTHERS, 60)
    fail(6)


# Healthy


def idle():
    pass


def bad_input_fails_3_of_203():
    complete(OTHERS, 40)
    fail(3)


def an_import_drains_at_its_cap():
    policy.put_override("acme", 4)
    drain_an_import(4)


def an_import_drains_on_all_threads():
    drain_an_import(10)


def bad_input_fails_6_of_66():
    complete(["acme", *OTHERS], 10)
    fail(6)


def one_webhook_of_201_retries():
    complete(OTHERS, 40)
    add_runs("acme", 1, "scheduled", task_path=TASK, failures=8, errors=ERRORS)


def celery_tasks_poll():
    for _ in range(5):
        project.poll.delay()
    for _ in range(5):
        Run.objects.update(wake_at=ago(1))
        assert len(drain()) == 5


def one_tenant_has_30_long_exports():
    hold_threads(["acme"], 10, 170)
    add_runs("acme", 20, wake_at=ago(170))


# The situation, its colour, its findings, the alert that fires if it lasts, and words of the banner.
SITUATIONS = [
    (a_celery_task_fails_in_a_loop, "red", ["retry_loop"], "RetryLoop", ["shop.again: OSError"]),
    (a_celery_task_is_not_registered, "red", ["task_not_runnable"], "RunsAbandoned", ["shop.gone"]),
    (a_task_kills_its_process, "red", ["runs_poisoned"], "RunsPoisoned", ["acme", TASK]),
    (claims_are_blocked, "red", ["stalled"], "TenantStalled", ["tenantfair_doctor"]),
    (pauses_are_forgotten, "amber", ["tasks_paused", "tenants_paused"], "LongPause", ["acme", TASK, "3 d"]),
    (all_threads_hang, "red", ["stalled"], "TenantStalled", ["acme", TASK, "pause it"]),
    (
        twice_the_capacity_arrives_for_ten_minutes,
        "amber",
        ["workers_behind"],
        "WorkersBehind",
        ["grows by", "Add workers"],
    ),
    (all_runs_of_a_task_expire, "amber", ["runs_expired"], "RunsExpired", ["366", "acme", TASK]),
    (a_quota_refuses_enqueues, "amber", ["quota_full"], "QuotaFull", ["acme", "10 of 10"]),
    (batches_stay_open, "amber", ["old_batch"], "BatchOld", ["acme", "3 d"]),
    (a_small_tenant_only_fails, "amber", ["runs_failing"], "TenantFailing", ["acme", TASK]),
    (idle, "green", [], None, []),
    (bad_input_fails_3_of_203, "green", [], None, []),
    (an_import_drains_at_its_cap, "green", [], None, []),
    (an_import_drains_on_all_threads, "green", [], None, []),
    (bad_input_fails_6_of_66, "amber", ["runs_failing"], "TenantFailing", ["acme", TASK]),
    (one_webhook_of_201_retries, "green", [], None, []),
    (celery_tasks_poll, "green", [], None, []),
    (one_tenant_has_30_long_exports, "green", [], None, []),
]


@pytest.mark.parametrize("situation", SITUATIONS, ids=lambda row: row[0].__name__)
def test_the_banner_the_health_check_and_the_alerts_agree(situation, admin_client, tmp_path):
    stage, colour, kinds, alert, words = situation
    policy_in_force(max_active=100)
    worker_status(threads=10, seen_at=ago(-DAY))
    stage()

    banner = admin_client.get(DASHBOARD_URL).context["alerts"]
    text = " ".join(f"{line.headline} {line.detail} {line.cause}" for line in banner)
    level = "error" if colour == "red" else "warning"
    assert [(line.kind, line.level) for line in banner] == [(kind, level) for kind in kinds]
    assert [word for word in words if word not in text] == []
    assert ("Add workers" in text) == ("Add workers" in words)
    assert all(admin_client.get(line.url).status_code == 200 for line in banner)

    code, problems, warnings, said = health("--show-tenants")
    assert (code, problems, warnings) == ((1, kinds, []) if colour == "red" else (0, [], kinds))
    assert ("acme" in said, "acme" in health()[-1]) == ("acme" in words, False)

    if shutil.which("promtool") is None:
        pytest.skip("the alert rules need promtool; the banner and the health check have passed")
    assert_fires(alert, tmp_path / "case.yml")


def health(*options):
    """Return the exit code, the kinds of the problems and of the warnings, and both as text."""
    out, code = StringIO(), 0
    try:
        call_command("tenantfair_health", "--format=json", "--timeout=1m", *options, stdout=out)
    except CommandError as error:
        code = error.returncode
    found = [json.loads(out.getvalue())[name] for name in ("problems", "warnings")]
    return code, *([each["kind"] for each in part] for part in found), str(found)


def assert_fires(alert, file):
    """Check that only this alert fires if the gauges stay as they are for 25 hours."""
    series = []
    for gauge, value, values in prometheus.samples(monitoring.read(), top_tenants=0):
        labels = "".join(f',{name}="{each}"' for name, each in zip(gauge.labels, values, strict=True))
        series.append({"series": f'{gauge.name}{{database="default"{labels}}}', "values": f"{value:f}+0x25"})
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "25h",
        "exp_samples": [{"labels": f'{{alertname="Tenantfair{alert}"}}', "value": 1}] if alert else [],
    }
    case = {"interval": "1h", "input_series": series, "promql_expr_test": [firing]}
    file.write_text(
        yaml.safe_dump({"rule_files": [str(RULES_FILE)], "evaluation_interval": "1h", "tests": [case]})
    )
    promtool("test", "rules", file)
