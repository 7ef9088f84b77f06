"""The metrics by task are complete from their first count, add up, and stay bounded."""

import pytest
from prometheus_client import generate_latest

from tenantfair.metrics import by_task
from tenantfair.metrics.exposition import WorkerCollector, registry_of
from tests.support.monitoring.scrapes import samples

SEND = "shop.send", "mail"


@pytest.fixture(autouse=True)
def _empty(monkeypatch):
    monkeypatch.setattr(by_task, "_rows", {})


def served(suffix):
    found = samples(generate_latest(registry_of(WorkerCollector())).decode())
    return {key[1:]: value for key, value in found.items() if key[0] == f"tenantfair_by_task_{suffix}"}


def test_a_start_creates_every_outcome_so_that_the_first_failure_is_an_increase():
    by_task.count_starts([(SEND, 2.0)])

    assert served("attempts_total")["failed", "mail", "shop.send"] == 0
    assert served("wait_seconds_sum") == {("mail", "shop.send"): 2}


def test_the_rows_of_processes_add_up():
    by_task.count_ends([(SEND, "completed", 1.0), (SEND, "released", 0.0)])
    taken = by_task.take()
    by_task.count_ends([(SEND, "completed", 7.0)])

    by_task.merge(taken)

    assert served("attempts_total")["completed", "mail", "shop.send"] == 2
    buckets = served("duration_seconds_bucket")
    assert [buckets[le, "mail", "shop.send"] for le in ("0.25", "1.0", "10.0", "+Inf")] == [0, 1, 2, 2]


def test_long_names_and_pairs_beyond_the_bound_are_counted_together():
    by_task.count_starts(((f"a{number}", "mail"), 1) for number in range(150))
    taken = by_task.take()
    by_task.count_starts(((f"b{number}", "mail"), 1) for number in [*range(150), "long" * 99])

    by_task.merge(taken)

    counts = served("wait_seconds_count")
    assert (len(counts), sum(counts.values()), counts["(other)", "(other)"]) == (200, 301, 102)
