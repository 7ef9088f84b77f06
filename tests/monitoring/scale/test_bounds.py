"""What a page or a command reads and holds does not grow with a backlog or with payloads."""

from __future__ import annotations

import json
import tracemalloc
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from io import StringIO
from typing import Any

import pytest
from django.core.management import call_command
from django.db import connection, transaction
from django.db.models.signals import post_delete, pre_delete

from tenantfair import doctor, policy, runs
from tenantfair.admin.runs import listing
from tenantfair.models import Run
from tenantfair.monitoring import retries
from tenantfair.policy.inspection import COUNT_LIMIT
from tests.support.admin_pages import (
    EVERYTHING,
    OVERVIEW_URL,
    page_of,
    partition_url,
    partitions_url,
    person,
    run_url,
    runs_url,
)
from tests.support.db.rows import without_autovacuum
from tests.support.factories import STATES, policy_in_force, run_in

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

BACKLOG = 24_000
MEGABYTE = 2**20

# Rows of sequential scans and entries of index scans, as the server counts them.
ROWS_READ = """
SELECT sum(pg_stat_get_xact_tuples_returned(oid))
FROM pg_class
WHERE oid = ANY(%(tables)s::regclass[])
    OR oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = ANY(%(tables)s::regclass[]))
"""


@pytest.fixture(autouse=True)
def small_windows(monkeypatch):
    """Lower the number of rows that are examined in each state, so that these backlogs far exceed it."""
    for module in (listing, retries):
        monkeypatch.setattr(module, "WINDOW", 200)


def add(number: int, state: str, tenant: str = "acme") -> None:
    """Create `number` runs in `state` with one statement."""
    columns = "tenant_id, task_path, status, wake_at, poisoned_at, poison_reason, finished_at"
    with connection.cursor() as cursor:
        cursor.execute(
            f"INSERT INTO tenantfair_run ({columns})"
            f" SELECT {columns} FROM tenantfair_run, generate_series(2, %s) WHERE id = %s",
            [number, run_in(state, tenant_id=tenant).pk],
        )


def rows_read(action: Callable[[], Any], tables: tuple[str, ...] = ("tenantfair_run",)) -> int:
    names = {"tables": list(tables)}
    with transaction.atomic(), connection.cursor() as cursor:
        # Parallel workers count their rows for themselves.
        cursor.execute("SET LOCAL max_parallel_workers_per_gather = 0")
        before = cursor.execute(ROWS_READ, names).fetchone()[0]
        action()
        return int(cursor.execute(ROWS_READ, names).fetchone()[0] - before)


def peak_memory(action: Callable[[], Any]) -> int:
    tracemalloc.start()
    try:
        action()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def command(*arguments: str) -> str:
    call_command(*arguments, stdout=(output := StringIO()), stderr=StringIO())
    return output.getvalue()


@without_autovacuum()
def test_no_page_sorts_a_burst_of_failures_that_the_statistics_lack(monkeypatch) -> None:
    policy_in_force()
    for state in STATES:
        run_in(state)
    add(BACKLOG, "completed")
    connection.cursor().execute("VACUUM ANALYZE tenantfair_run")
    for state in ("waiting", "failed"):
        add(BACKLOG // 2, state, "globex")
    client = person(*EVERYTHING)

    assert rows_read(lambda: page_of(client.get(OVERVIEW_URL))) < BACKLOG // 2
    monkeypatch.setattr("tenantfair.admin.runs.listing.WINDOW", 50)
    for query in ("?q=absent", "?q=absent&state=failed", "?q=absent&state=failed&scope=globex"):
        assert rows_read(partial(client.get, runs_url(query))) < BACKLOG // 2, query


@without_autovacuum()
@pytest.mark.parametrize("analyzed", [True, False], ids=["analyzed", "after a burst"])
def test_no_page_or_command_reads_a_backlog(analyzed: bool) -> None:
    policy_in_force()
    for state in STATES:
        run_in(state)
    for state in ("queued", "completed"):
        add(BACKLOG, state)
    for state in ("queued", "scheduled", "waiting", "failed"):
        add(BACKLOG // 2, state, "globex")
    forget = "DELETE FROM pg_statistic WHERE starelid = 'tenantfair_run'::regclass"
    connection.cursor().execute("ANALYZE tenantfair_run" if analyzed else forget)
    client = person(*EVERYTHING)
    urls = [
        OVERVIEW_URL,
        partitions_url(),
        partitions_url("?load=full"),
        partitions_url("?o=4"),
        partitions_url("?q=Acme"),
        partition_url("acme"),
        partition_url("globex"),
        runs_url(),
        runs_url("?q=0123abcd"),
        runs_url("?scope=acme"),
        *(runs_url(f"?state={state}{scope}") for state in STATES for scope in ("", "&scope=acme")),
    ]
    commands = [
        ("tenantfair_inspect",),
        ("tenantfair_inspect", "--tenant", "acme"),
        ("tenantfair_caps", "list"),
        ("tenantfair_caps", "set", "acme", "3"),
        ("tenantfair_caps", "set", "ACME", "3"),
        ("tenantfair_inspect", "--tenant", "ACME"),
        ("tenantfair_prune", "--older-than", "36000d"),
    ]

    read = {url: rows_read(lambda url=url: page_of(client.get(url))) for url in urls}
    read |= {" ".join(words): rows_read(lambda words=words: command(*words)) for words in commands}

    assert {name: rows for name, rows in read.items() if rows >= BACKLOG // 2} == {}
    assert read[partition_url("acme")] < 3 * COUNT_LIMIT
    assert rows_read(lambda: policy.inspect("acme")) > BACKLOG


def test_the_dashboard_and_the_sorted_list_read_no_more_of_three_times_the_tenants() -> None:
    policy_in_force()
    client = person(*EVERYTHING)
    tables = ("tenantfair_run", "tenantfair_partition", "tenantfair_schedule")
    read = []
    for first, last in ((1, 3_000), (3_001, 9_000)):
        with connection.cursor() as cursor:
            cursor.execute(
                "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)"
                " SELECT 't' || n, 'shop.sync', now() FROM generate_series(%s::int, %s::int) AS n",
                [first, last],
            )
            cursor.execute(f"ANALYZE {', '.join(tables)}")
        urls = (OVERVIEW_URL, partitions_url(), partitions_url("?o=4"))
        read.append([rows_read(lambda url=url: page_of(client.get(url)), tables) for url in urls])

    assert all(many <= 1.2 * few for few, many in zip(*read, strict=True)), read


@pytest.mark.parametrize("queued", [0, 4, 5, 6, 40])
def test_a_queue_longer_than_the_limit_is_still_counted_exactly(queued: int) -> None:
    policy_in_force()
    for state in set(STATES) - {"queued"}:
        run_in(state)
    run_in("claimed", tenant_admitted_at=None)
    for _ in range(queued):
        run_in("queued")

    found = policy.inspect_many(["acme"], count_limit=5)["acme"]

    assert (found.queued, found.queued_is_exact) == (queued, True)
    assert (found.admitted_ready, found.admitted_claimed, found.unfinished) == (1, 1, queued + 6)


@pytest.mark.parametrize("other", ["scheduled", "waiting", "poisoned"])
def test_a_lower_bound_is_marked_as_one(other: str) -> None:
    policy_in_force()
    add(COUNT_LIMIT + 7, "queued")
    add(COUNT_LIMIT, other)
    client = person(*EVERYTHING)

    for url in (partitions_url(), partition_url("acme"), OVERVIEW_URL):
        assert f"{COUNT_LIMIT}+" in page_of(client.get(url)).words
    assert f" {COUNT_LIMIT}+ " in command("tenantfair_inspect")
    (exact,) = json.loads(command("tenantfair_inspect", "--exact", "--format", "json"))["scopes"]
    assert (exact["queued"], exact["queued_is_exact"]) == (COUNT_LIMIT + 7, True)
    assert policy.inspect("acme").queued == COUNT_LIMIT + 7


@pytest.mark.parametrize("limit", [0, -1, True, 1.5, "5", 2**63])
def test_a_count_limit_is_a_positive_integer(limit: Any) -> None:
    with pytest.raises(ValueError, match="count_limit"):
        policy.inspect_many(["acme"], count_limit=limit)


@pytest.mark.parametrize("state", ["failed", "cancelled"])
def test_a_tenants_failure_is_found_behind_any_number_of_completed_runs(state: str) -> None:
    wanted = run_in(state)
    add(5_001, "completed")

    response = person("view_run").get(runs_url(f"?state={state}&scope=acme"))

    assert list(response.context["cl"].result_list) == [wanted]


def test_a_list_leaves_the_planner_settings_of_a_transaction_as_they_were() -> None:
    client = person("view_run")
    with transaction.atomic(), connection.cursor() as cursor:
        page_of(client.get(runs_url()))
        assert cursor.execute("SHOW enable_seqscan").fetchone() == ("on",)


def add_large(number: int, state: str, size: int) -> None:
    add(number, state)
    connection.cursor().execute("UPDATE tenantfair_run SET args = jsonb_build_array(repeat('x', %s))", [size])


def test_no_page_holds_a_payload() -> None:
    policy_in_force()
    add_large(2, "queued", 8 * MEGABYTE)
    client, pk = person(*EVERYTHING), Run.objects.values_list("pk", flat=True)[0]
    actions = [
        lambda: page_of(client.get(run_url(pk))),
        lambda: page_of(client.get(runs_url())),
        lambda: page_of(client.post(runs_url(), {"action": "cancel_runs", "_selected_action": pk})),
        doctor.examine,
    ]

    for action in actions:
        action()  # Compiles the templates.
        assert peak_memory(action) < 2 * MEGABYTE
    assert f"({8 * MEGABYTE + 4 - 20_000} more characters)" in actions[0]().text


@pytest.fixture(params=[pre_delete, post_delete], ids=["pre_delete", "post_delete"])
def sizes_seen(request: pytest.FixtureRequest) -> Iterator[list[int]]:
    """Connect a receiver that reads the payload of the first deleted run."""
    seen: list[int] = []

    def receiver(instance: Run, **_: Any) -> None:
        if not seen:
            seen.append(len(instance.args[0]))

    request.param.connect(receiver, sender=Run)
    yield seen
    request.param.disconnect(receiver, sender=Run)


@pytest.mark.parametrize("dry_run", [False, True])
def test_pruning_holds_no_batch_of_payloads(sizes_seen: list[int], dry_run: bool) -> None:
    add_large(200, "completed", 100_000)

    peak = peak_memory(lambda: runs.prune(older_than=timedelta(0), dry_run=dry_run))

    assert peak < 5 * MEGABYTE
    assert (Run.objects.count(), sizes_seen) == ((200, []) if dry_run else (0, [100_000]))
