"""Prometheus evaluates the query and the alert of the autoscaling recipe as the manual says."""

import shutil

import pytest
import yaml

from tenantfair.monitoring.prometheus import WANTED
from tests.support.docs_pages import DOCS, blocks
from tests.support.monitoring.alerting import promtool

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed"),
]

SCALER, ALERT = (
    yaml.safe_load(block.text)
    for block in blocks(DOCS / "running/deploy.md")
    if block.language == "yaml" and WANTED.name in block.text
)


def case(no_worker, threads, expression, samples):
    """Return a test in which two web processes report the same gauges for ten minutes."""
    values = {
        f'tenantfair_problem{{kind="no_worker",database="{name}"': no_worker for name in ("east", "west")
    }
    for (database, queue), number in threads.items():
        values[f'{WANTED.name}{{database="{database}",queue="{queue}"'] = number
    series = [
        {"series": f'{start},instance="{instance}"}}', "values": f"{value}+0x10"}
        for start, value in values.items()
        for instance in "ab"
    ]
    expected = [{"labels": labels, "value": value} for labels, value in samples.items()]
    test = {"expr": expression, "eval_time": "10m", "exp_samples": expected}
    return {"interval": "1m", "input_series": series, "promql_expr_test": [test]}


def test_the_query_counts_each_thread_once_and_the_alert_ignores_an_idle_database(tmp_path):
    query = SCALER["spec"]["triggers"][0]["metadata"]["query"]
    firing = 'count by (database) (ALERTS{alertstate="firing"})'
    idle = {("east", "default"): 0, ("west", "default"): 0}
    busy = idle | {("east", "default"): 3, ("east", "(other)"): 4}
    cases = [
        case(1, idle, query, {"{}": 0}),
        case(0, busy | {("west", "default"): 5}, query, {"{}": 12}),
        case(1, {}, query, {}),
        case(1, busy, firing, {'{database="east"}': 1}),
        case(0, busy, firing, {}),
    ]
    rules = {"groups": [{"name": "autoscaling", "rules": [{"alert": "TenantfairNoWorker", **ALERT}]}]}
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(rules))
    (tmp_path / "cases.yml").write_text(yaml.safe_dump({"rule_files": ["rules.yml"], "tests": cases}))

    promtool("test", "rules", tmp_path / "cases.yml")
