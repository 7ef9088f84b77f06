"""The alert rules and the dashboard name only what a scrape has."""

import re
from collections import defaultdict

import pytest
from django.core.management import get_commands

from tenantfair.metrics import by_task
from tenantfair.metrics.exposition import WorkerCollector, registry_of
from tenantfair.monitoring.prometheus import DomainCollector
from tests.support.docs_pages import DOCS, table
from tests.support.factories import policy_in_force, run_in
from tests.support.monitoring.alerting import RULES, RULES_FILE, TARGETS


@pytest.mark.django_db(transaction=True)
def test_every_metric_label_and_label_value_exists(settings, monkeypatch):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_MAX_WAIT": {"default": "1m"}}
    monkeypatch.setattr(by_task, "_rows", {("shop.send", "default"): {}})
    policy_in_force()
    run_in("queued")
    run_in("scheduled", claim_abandons=1)
    served = defaultdict(lambda: defaultdict(set))
    collector = DomainCollector(top_tenants=1, queues=["default"])
    for family in registry_of(WorkerCollector(), collector).collect():
        for sample in family.samples:
            labels = served[sample.name]
            for label, value in sample.labels.items():
                labels[label].add(value)
    queries = [(rule["expr"], rule["annotations"]["summary"]) for rule in RULES]
    queries += [(target["expr"], target.get("legendFormat", "")) for target in TARGETS]

    for query, caption in queries:
        selectors = re.findall(r"(tenantfair_\w+)(?:\{(.*?)\})?", query)
        assert selectors, query
        grouped = {label for labels in re.findall(r"by \((.*?)\)", query) for label in labels.split(", ")}
        assert set(re.findall(r"(?:\{\{|\$labels\.)(\w+)", caption)) <= grouped, query
        for name, matchers in selectors:
            assert name in served, query
            assert grouped <= served[name].keys(), query
            for label, values in re.findall(r'(\w+)[=!~]+"(.*?)"', matchers.replace("$database", "default")):
                assert set(values.split("|")) <= served[name].get(label, set()), query


def test_every_command_that_an_alert_recommends_exists():
    assert set(re.findall(r"manage\.py (\w+)", RULES_FILE.read_text())) <= get_commands().keys()


def test_the_manual_lists_every_critical_alert():
    shown = [row[0] for row in table(DOCS / "on-call/monitoring.md", "Alerts")]

    assert shown == [f"`{rule['alert']}`" for rule in RULES if rule["labels"]["severity"] == "critical"]
