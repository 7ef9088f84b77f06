"""A worker warns if its size, a cap or the weights let a few tenants take all threads."""

import pytest

from tenantfair import policy
from tenantfair.worker import Worker
from tenantfair.worker.services.reporter import Reporter
from tenantfair.worker.startup import starvation
from tests.support.factories import run_in
from tests.support.monitoring.worker_rows import report_worker
from tests.support.worker_parts import worker_context

pytestmark = pytest.mark.django_db(transaction=True)

SLOTS = {"SHARE": "slots"}


@pytest.mark.parametrize(
    ("cap", "changes", "tenant", "queues", "words"),
    [
        (8, {}, {}, None, "8 runs in progress, and the live workers have 8 threads"),
        (7, {}, {}, None, None),
        (2, {}, {"cap": 9}, None, "lower the cap"),
        (7, {}, {}, ["imports"], "of the queue 'imports' have 4 threads"),
        (7, {"QUEUE_CAPS": {"imports": 3}}, {}, ["imports"], None),
        (7, {"QUEUE_CAPS": {"imports": 3}}, {"queue_caps": {"imports": 4}}, ["imports"], "may have 4 runs"),
        (100, {"TENANT_MODE": "single"}, {}, None, None),
        (100, SLOTS, {}, None, None),
        (100, SLOTS, {"weight": 7}, None, None),
        (100, SLOTS, {"weight": 8}, None, "weight or cap below 8"),
        (100, SLOTS, {"weight": 8, "cap": 7}, None, None),
        (100, SLOTS | {"RESERVE": 0}, {"weight": 8}, None, None),
    ],
)
def test_the_limits_are_compared_with_all_live_threads(settings, cap, changes, tenant, queues, words):
    settings.TENANTFAIR = {"DEFAULT_MAX_ACTIVE_RUNS": cap, "SHARE": "starts"} | changes
    policy.synchronize()
    if "weight" in tenant:
        policy.configure("acme", weight=tenant["weight"])
    if "queue_caps" in tenant:
        policy.configure("acme", queue_caps=tenant["queue_caps"])
    if "cap" in tenant:
        policy.put_override("acme", tenant["cap"])
    report_worker(queues=queues)
    report_worker(queues=["mail"])
    report_worker(is_draining=True)

    warning = starvation.warning(Worker(concurrency=4, queues=queues).config)

    assert words in warning if words else warning is None


@pytest.mark.parametrize(("changes", "reserve", "words"), [(SLOTS, 1, None), ({}, 0, "have only one thread")])
def test_no_weight_or_cap_below_one_is_advised(settings, changes, reserve, words):
    settings.TENANTFAIR = {"DEFAULT_MAX_ACTIVE_RUNS": 100} | changes
    policy.synchronize()
    report_worker(threads=1, reserve=reserve)

    warning = starvation.warning(Worker(concurrency=4).config)

    assert words in warning if words else warning is None


@pytest.mark.parametrize(("has_siblings", "expected"), [(False, [1, 1]), (True, [0, 1])])
def test_a_worker_warns_once_and_first_lets_its_siblings_report(settings, caplog, has_siblings, expected):
    settings.TENANTFAIR = {"SHARE": "starts"}
    policy.synchronize()
    reporter = Reporter(worker_context(threads=10, has_siblings=has_siblings), None)

    counts = []
    for _ in range(2):
        reporter._step()
        counts.append(caplog.text.count("can keep all other tenants waiting"))
        reporter._started_at, reporter._prune_at = reporter._started_at - 60, 0.0

    assert counts == expected


@pytest.mark.parametrize(("threads", "reserve"), [(1, None), (1, 0), (3, 1)])
def test_a_small_worker_warns_unless_its_reserve_was_chosen(settings, threads, reserve):
    settings.TENANTFAIR = {"DEFAULT_MAX_ACTIVE_RUNS": 100} | SLOTS
    policy.synchronize()

    warning = starvation.warning(Worker(concurrency=threads, reserve=reserve).config)

    assert "reserves no thread" in warning if reserve is None else warning is None


@pytest.mark.parametrize(
    ("reserve", "busy", "threads"),
    [(10, "abc", 12), (10, "abm", 12), (10, "bcm", None), (4, "", None), (3, "", 4)],
)
def test_the_weights_in_use_are_compared_with_the_reserve(settings, reserve, busy, threads):
    settings.TENANTFAIR = {"DEFAULT_MAX_ACTIVE_RUNS": 100} | SLOTS
    policy.synchronize()
    for tenant in "abc":
        policy.configure(tenant, weight=4)
    policy.configure("m", parent="c")
    for tenant in busy:
        run_in("claimed", tenant_id=tenant)
    report_worker(threads=20, reserve=reserve)

    warning = starvation.warning(Worker(concurrency=20, reserve=reserve).config)

    assert f"entitle tenants to {threads} threads" in warning if threads else warning is None


@pytest.mark.parametrize(
    ("cap", "queues", "is_told"),
    [(7, None, True), (6, None, False), (7, ["slow"], False), (7, ["slow", "mail"], True)],
)
def test_a_queues_shared_cap_must_leave_an_unreserved_thread_to_other_queues(settings, cap, queues, is_told):
    settings.TENANTFAIR = SLOTS | {"QUEUE_LIMITS": {"slow": {"cap": cap}}}
    policy.synchronize()
    report_worker(threads=8, reserve=1, queues=queues)

    warning = starvation.warning(Worker(concurrency=8, queues=queues).config)

    assert (
        f"allows {cap} runs in 'slow', and its live workers have 7" in warning if is_told else warning is None
    )
