"""Prometheus's own tool accepts the metrics, the dashboard's queries and the rules, and each alert fires."""

import shutil

import pytest
import yaml
from prometheus_client import generate_latest

from tenantfair.metrics import by_task
from tenantfair.metrics.exposition import WorkerCollector, registry_of
from tenantfair.monitoring.findings import PROBLEM_KINDS, WARNING_KINDS
from tenantfair.monitoring.prometheus import DomainCollector
from tests.support.docs_pages import DOCS, blocks
from tests.support.factories import policy_in_force
from tests.support.monitoring.alerting import RULES, RULES_FILE, TARGETS, promtool

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed"),
]

MINUTES = 120
# Each series as its first value and its step per minute. A tenant is paused, but not for a day.
HEALTHY = {
    "database_up": "1+0",
    **{f'problem{{kind="{kind}"}}': "0+0" for kind in PROBLEM_KINDS},
    **{f'warning{{kind="{kind}"}}': "0+0" for kind in WARNING_KINDS},
    'warning{kind="tenants_paused"}': "1+0",
    'claim_calls_total{result="ok"}': "0+60",
    'claim_calls_total{result="error"}': "3+0",
    "fences_lost_total": "20+0",
    "lost_wakeups_total": "1+0",
    "unrunnable_runs": "5+0",
    'worker_events_total{event="crashed"}': "4+0",
}


def found(*kinds):
    return {f'{"problem" if kind in PROBLEM_KINDS else "warning"}{{kind="{kind}"}}': "1+0" for kind in kinds}


# What differs from HEALTHY when exactly this alert fires. None removes a series.
INCIDENTS = {
    "TenantfairMetricsMissing": dict.fromkeys(HEALTHY),
    "TenantfairDatabaseDown": {"database_up": "0+0"},
    "TenantfairNoWorker": found("no_worker", "stalled"),
    "TenantfairQueueUnserved": found("queue_unserved"),
    "TenantfairTenantStalled": found("stalled"),
    "TenantfairQueueLate": {'queue_late{queue="mail",level="problem"}': "1+0"},
    "TenantfairTenantLate": {'queue_late{queue="mail",level="warning"}': "1+0"},
    "TenantfairWorkersBehind": found("workers_behind"),
    "TenantfairLongAtLimit": found("long_at_cap"),
    "TenantfairLeasesExpired": found("expired_leases"),
    "TenantfairRunsPoisoned": found("runs_poisoned"),
    "TenantfairTicksFailing": found("schedule_not_firing"),
    "TenantfairPeriodicRunsFailing": found("schedule_failing"),
    "TenantfairListenerDown": found("listener_down"),
    "TenantfairConnectionsScarce": found("connections_scarce"),
    "TenantfairOldSnapshot": found("old_snapshot"),
    "TenantfairRunsFailing": found("runs_failing"),
    "TenantfairRetryLoop": found("retry_loop"),
    "TenantfairTaskUnrunnable": {"unrunnable_runs": "0+60"},
    "TenantfairWorkersDying": found("workers_dying"),
    "TenantfairRunsAbandoned": found("task_not_runnable"),
    "TenantfairTenantFailing": {'warning{kind="runs_failing"}': "1+0"},
    "TenantfairRunsSnoozing": found("runs_snoozing"),
    "TenantfairRunsExpired": found("runs_expired"),
    "TenantfairQuotaFull": found("quota_full"),
    "TenantfairBatchOld": found("old_batch"),
    "TenantfairLongPause": found("tenants_paused"),
    "TenantfairClaimsRefused": {'claim_calls_total{result="error"}': "0+60"},
    "TenantfairLeasesLost": {"fences_lost_total": "0+1"},
    "TenantfairHooksFailing": {'worker_events_total{event="hook_error"}': "0+1"},
    "TenantfairWakeupsLost": {"lost_wakeups_total": "0+1"},
}


def case(changes, alerts):
    """Return a test in which two processes report the series, and each of `alerts` fires once."""
    series, minutes = [], 25 * 60 if "TenantfairLongPause" in alerts else MINUTES
    for selector, values in (HEALTHY | changes).items():
        name, _, label = selector.removesuffix("}").partition("{")
        for instance in "ab" if values else "":
            labels = f'instance="{instance}",database="default",{label}'
            series.append({"series": f"tenantfair_{name}{{{labels}}}", "values": f"{values}x{minutes}"})
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": f"{minutes}m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts],
    }
    return {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}


def test_each_incident_fires_its_alert_and_no_other(tmp_path):
    cases = [case({}, []), *(case(INCIDENTS[rule["alert"]], [rule["alert"]]) for rule in RULES)]
    (tmp_path / "cases.yml").write_text(yaml.safe_dump({"rule_files": [str(RULES_FILE)], "tests": cases}))

    promtool("check", "rules", RULES_FILE)
    promtool("test", "rules", tmp_path / "cases.yml")


def test_a_queue_that_is_late_for_four_minutes_pages_nobody(tmp_path):
    draining = case({'queue_late{queue="mail",level="problem"}': f"0+0x{MINUTES - 5} 1+0"}, [])
    (tmp_path / "cases.yml").write_text(
        yaml.safe_dump({"rule_files": [str(RULES_FILE)], "tests": [draining]})
    )

    promtool("test", "rules", tmp_path / "cases.yml")


def test_a_stall_fires_its_alert_with_a_scrape_every_two_minutes(tmp_path):
    stall = case(found("stalled"), ["TenantfairTenantStalled"]) | {"interval": "2m"}
    tests = {"rule_files": [str(RULES_FILE)], "evaluation_interval": "30s", "tests": [stall]}
    (tmp_path / "cases.yml").write_text(yaml.safe_dump(tests))

    promtool("test", "rules", tmp_path / "cases.yml")


def firing(changes, alert, minutes):
    """Return a test in which `alert` fires in exactly these of the first 60 minutes. `changes` are whole."""
    test = case({selector: f"{values} 0+0" for selector, values in changes.items()}, [])
    query = f'count(ALERTS{{alertname="{alert}", alertstate="firing"}})'
    samples = [[{"labels": "{}", "value": 1}] * (minute in minutes) for minute in range(60)]
    return test | {
        "promql_expr_test": [
            {"expr": query, "eval_time": f"{minute}m", "exp_samples": each}
            for minute, each in enumerate(samples)
        ]
    }


def passes(cases, tmp_path):
    (tmp_path / "cases.yml").write_text(yaml.safe_dump({"rule_files": [str(RULES_FILE)], "tests": cases}))
    promtool("test", "rules", tmp_path / "cases.yml")


def test_one_good_reading_ends_no_alert_about_a_trend_or_a_sample(tmp_path):
    cases = []
    for name, delay in {
        **dict.fromkeys(("QueueLate", "TenantLate", "RetryLoop", "TaskUnrunnable", "QuotaFull"), 5),
        **dict.fromkeys(("ConnectionsScarce", "OldSnapshot", "RunsAbandoned", "TenantFailing"), 15),
        **{"WorkersBehind": 10, "RunsSnoozing": 15, "LongAtLimit": 30},
    }.items():
        bad = 60 if name == "TaskUnrunnable" else 1
        changes = dict.fromkeys(INCIDENTS[f"Tenantfair{name}"], f"{bad}+0x39 0 {bad}+0x20")
        cases.append(firing(changes, f"Tenantfair{name}", range(delay, 60)))

    passes(cases, tmp_path)


def test_a_late_queue_and_a_rolling_deployment_page_only_after_five_minutes_in_a_row(tmp_path):
    late, unrunnable = 'queue_late{queue="mail",level="problem"}', "unrunnable_runs"
    passes(
        [
            firing({late: "1+0x4 0 1+0x4"}, "TenantfairQueueLate", []),
            # The first new worker is up after four minutes, and old ones go on giving runs back.
            firing({unrunnable: "0+90x4" + " 3 60 8" * 15}, "TenantfairTaskUnrunnable", []),
        ],
        tmp_path,
    )


def test_a_short_burst_every_three_minutes_fires_nothing(tmp_path):
    changes = dict.fromkeys(INCIDENTS["TenantfairConnectionsScarce"], "1 0 0 " * 20)

    passes([firing(changes, "TenantfairConnectionsScarce", [])], tmp_path)


def test_workers_that_keep_crashing_fire_an_alert_and_those_of_one_moment_do_not(tmp_path):
    crashed = 'worker_events_total{event="crashed"}'
    at_once = firing({crashed: "0+0x9 20+0x60"}, "TenantfairWorkersDying", [])

    passes([case({crashed: "0+1"}, ["TenantfairWorkersDying"]), at_once], tmp_path)


def test_the_example_of_a_scrape_is_valid(tmp_path):
    (example,) = (each for each in blocks(DOCS / "on-call/monitoring.md") if "scrape_configs" in each.text)
    (tmp_path / "prometheus.yml").write_text(example.text)
    (tmp_path / "metrics-token").write_text("token")
    shutil.copy(RULES_FILE, tmp_path)

    promtool("check", "config", tmp_path / "prometheus.yml")


def test_the_dashboards_queries_are_valid(tmp_path):
    rules = [
        {"record": f"panel_{number}", "expr": target["expr"].replace("$__rate_interval", "5m")}
        for number, target in enumerate(TARGETS)
    ]
    (tmp_path / "panels.yml").write_text(yaml.safe_dump({"groups": [{"name": "panels", "rules": rules}]}))

    promtool("check", "rules", tmp_path / "panels.yml")


@pytest.mark.django_db(transaction=True)
def test_a_scrape_follows_the_naming_rules(settings, monkeypatch):
    policy_in_force()
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_MAX_WAIT": {"default": "1m"}}
    monkeypatch.setattr(by_task, "_rows", {("shop.send", "default"): {}})

    promtool(
        "check", "metrics", text=generate_latest(registry_of(WorkerCollector(), DomainCollector())).decode()
    )
