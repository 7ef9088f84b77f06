"""With 200,000 runs every page takes few statements, and none of them reads the table from end to end."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from itertools import product
from typing import Any

import pytest
from django.core.management import call_command
from django.db import connection
from django.test.utils import CaptureQueriesContext
from django.utils.timezone import now

from tenantfair import policy
from tenantfair.admin.base import counts
from tenantfair.admin.runs import listing
from tenantfair.admin.runs.filters import RunFilters
from tenantfair.db.plans import index_scans_only
from tenantfair.models import Run
from tenantfair.monitoring import retries
from tests.support.admin_pages import (
    EVERYTHING,
    OVERVIEW_URL,
    POLICY_URL,
    ask,
    most_rows_read,
    page_of,
    partition_url,
    partitions_url,
    person,
    run_url,
    runs_url,
    sequential_scans,
)

pytestmark = [pytest.mark.slow, pytest.mark.django_db]

RUNS = 200_000
# Five of them set the planner up and restore it, and a page may do that twice.
MOST_QUERIES = 23
# The pages that measure tenants set the planner up more often.
MOST_QUERIES_ABOUT_TENANTS = 50
# It also asks each rule of the health check, and what late work waits for.
MOST_QUERIES_OF_DASHBOARD = 95

# Every state is there in a share like that of a busy system; one tenant owns two fifths of the table.
SEED = """
INSERT INTO tenantfair_run (
    tenant_id,
    task_path,
    args,
    status,
    wake_at,
    claim_token,
    claimed_at,
    claimed_by,
    tenant_admitted_at,
    poisoned_at,
    poison_reason,
    enqueued_at,
    finished_at
)
SELECT
    CASE
        WHEN n %% 7 < 3 THEN 'noisy'
        WHEN n %% 23 <> 0 THEN 'tenant-' || lpad((n %% 397)::text, 4, '0')
    END,
    'shop.tasks.send_mail',
    jsonb_build_array(n),
    CASE WHEN state IN ('waiting', 'completed', 'failed', 'cancelled') THEN state ELSE 'running' END,
    CASE
        WHEN state IN ('ready', 'queued') THEN at
        WHEN state = 'scheduled' THEN now() + interval '1 s' * n
    END,
    CASE state WHEN 'claimed' THEN gen_random_uuid() END,
    CASE state WHEN 'claimed' THEN now() END,
    CASE state WHEN 'claimed' THEN 'worker-1' END,
    CASE state WHEN 'claimed' THEN now() WHEN 'ready' THEN now() END,
    CASE state WHEN 'poisoned' THEN now() END,
    CASE state WHEN 'poisoned' THEN 'max_attempts' END,
    at - interval '1 h',
    CASE WHEN state IN ('completed', 'failed', 'cancelled') THEN at - interval '5 min' * (n %% 7) END
FROM (
    SELECT
        n,
        now() - (%s - n) * interval '1 s' AS at,
        CASE
            WHEN n %% 1000 = 1 THEN 'claimed'
            WHEN n %% 1000 = 2 THEN 'ready'
            WHEN n %% 1000 = 3 THEN 'poisoned'
            WHEN n %% 100 BETWEEN 10 AND 11 THEN 'waiting'
            WHEN n %% 100 BETWEEN 12 AND 15 THEN 'scheduled'
            WHEN n %% 100 = 16 THEN 'failed'
            WHEN n %% 500 = 17 THEN 'cancelled'
            WHEN n %% 100 BETWEEN 20 AND 39 THEN 'queued'
            ELSE 'completed'
        END AS state
    FROM generate_series(1, %s) AS numbers (n)
) AS chosen
"""


@pytest.fixture(scope="module")
def many_runs(django_db_setup: None, django_db_blocker: Any) -> Iterator[None]:
    with django_db_blocker.unblock():
        policy.synchronize()
        with connection.cursor() as cursor:
            cursor.execute(SEED, [RUNS, RUNS])
            cursor.execute("VACUUM (ANALYZE) tenantfair_run, tenantfair_partition, tenantfair_schedule")
        policy.put_override("tenant-0001", 1)
        policy.put_override("noisy", 3)
    yield
    with django_db_blocker.unblock():
        call_command("flush", interactive=False, verbosity=0)


STATES = (
    "queued",
    "ready",
    "claimed",
    "scheduled",
    "waiting",
    "poisoned",
    "completed",
    "failed",
    "cancelled",
)
LISTS = {
    "runs": runs_url(),
    "runs, second page": runs_url("?p=2"),
    "runs, last page": runs_url("?p=40"),
    "runs, older": runs_url("?id__lt=1000"),
    **{f"runs, {state}": runs_url(f"?state={state}") for state in STATES},
    **{f"runs, {state} of noisy": runs_url(f"?state={state}&scope=noisy") for state in STATES},
    **{f"runs, {state} of one tenant": runs_url(f"?state={state}&scope=tenant-0001") for state in STATES},
    "runs, queued, a late page": runs_url("?state=queued&p=40"),
    "runs, failed of a task": runs_url("?state=failed_or_poisoned&task=shop.tasks.send_mail&period=day"),
    "runs, due": runs_url("?state=due"),
    "runs, retrying": runs_url("?state=retrying"),
    "runs of noisy": runs_url("?scope=noisy"),
    "runs of one tenant": runs_url("?scope=tenant-0001"),
    "runs of no tenant": runs_url("?scope=%20tenantless"),
    "runs of an unknown tenant": runs_url("?scope=nobody"),
    "runs, not a run id": runs_url("?q=mail"),
    "partitions": partitions_url(),
    "partitions, second page": partitions_url("?p=2"),
    "partitions, search": partitions_url("?q=tenant-01"),
    "partitions, unfinished": partitions_url("?load=unfinished"),
    "partitions, full": partitions_url("?load=full"),
    "partitions, in debt": partitions_url("?load=debt"),
    "partitions, overridden": partitions_url("?cap=override"),
    "partitions, default": partitions_url("?cap=default"),
    "partitions, by wait": partitions_url("?o=4"),
    "partition": partition_url("noisy"),
    "partition, tenantless": partition_url(" tenantless"),
    "partition, history": partition_url("noisy", "history"),
    "partition, add": "/admin/tenantfair/partition/add/",
    "policy": POLICY_URL,
    "overview": OVERVIEW_URL,
    "index": "/admin/",
}


@pytest.mark.parametrize("url", LISTS.values(), ids=LISTS)
def test_a_page_takes_few_statements_and_no_sequential_scan(many_runs: None, url: str) -> None:
    judge(url)


@pytest.mark.parametrize("state", ["", "due", "retrying", "failed_or_poisoned", *STATES])
def test_a_filtered_list_of_runs_reads_a_window_of_each_index(
    many_runs: None, state: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listing, "WINDOW", 20)
    monkeypatch.setattr(counts, "DEPTH", 60)
    tasks = (
        {"task": "shop.tasks.send_mail"},
        {"task": "shop.tasks.rare"},
        {"queue": "rare"},
        {"error": "Rare"},
        {"task": "rare"},
        {"search": "rare 4711", "in_payload": True},
    )
    since = ({}, {"since": now() - timedelta(days=1)})

    for scope_key, task, time in product((None, "noisy", "nobody"), tasks, since):
        filters = RunFilters(state=state, scope_key=scope_key, **task, **time)
        with index_scans_only("default"), CaptureQueriesContext(connection) as captured:
            selection = listing.select(Run.objects.all(), filters)
            list(selection.rows.order_by(*selection.order)[:50])
            for query in list(captured.captured_queries):
                assert most_rows_read(query["sql"]) <= 100, (filters, query["sql"])


@pytest.mark.parametrize("scope_key", [None, "noisy"])
def test_the_count_of_retrying_runs_reads_a_window(
    many_runs: None, scope_key: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retries, "WINDOW", 20)

    with index_scans_only("default"), CaptureQueriesContext(connection) as captured:
        assert not retries.read_retries(Run.objects.all(), scope_key).count.is_exact
        (statement,) = (query["sql"] for query in captured.captured_queries if "UNION" in query["sql"])
        assert most_rows_read(statement) <= 100


def test_the_judge_knows_a_sequential_scan(many_runs: None) -> None:
    assert sequential_scans("SELECT count(*) FROM tenantfair_run WHERE task_path LIKE '%mail%'") != []


def test_a_run_and_its_search_take_few_statements_and_no_sequential_scan(many_runs: None) -> None:
    run = Run.objects.filter(status="failed").order_by("id")[0]

    judge(run_url(run.pk), name="first")
    judge(runs_url(f"?q={run.run_id}"), name="second")
    judge(runs_url(f"?q={run.run_id}&state=failed&scope={run.tenant_id}"), name="third")


def judge(url: str, name: str = "staff") -> None:
    response, statements = ask(person(*EVERYTHING, name=name), url)

    assert page_of(response).forbidden == []
    most = MOST_QUERIES_ABOUT_TENANTS if "/partition/" in url else MOST_QUERIES
    most = MOST_QUERIES_OF_DASHBOARD if url == OVERVIEW_URL else most
    assert len(statements) <= most, "\n".join(statements)
    for statement in statements:
        if "tenantfair_run" in statement:
            assert sequential_scans(statement) == [], statement
