"""Priorities order a tenant's own runs; each set of queues has its own cursor and walk."""

from collections import Counter

import pytest
from psycopg import errors

from tenantfair.claim import claim_due
from tests.support.claims import Gate
from tests.support.db import markers
from tests.support.db.rows import in_background, result


def test_priority_orders_a_tenants_due_runs_across_its_queues(domain):
    low = domain.queued("a", wake=-300, priority=-5)
    plain = domain.queued("a", wake=-100) + domain.queued("a", wake=-50, queue_name="bulk")
    high = domain.queued("a", wake=-1, priority=7, queue_name="mail")
    domain.queued("a", wake=100, priority=100)
    assert domain.ids(domain.claim(8).outcomes) == high + plain + low


def test_neither_priority_nor_more_queues_buy_a_turn(domain):
    for queue in ("x", "y", "z"):
        domain.queued("a", 3, priority=100, queue_name=queue)
    domain.queued("b", 3, priority=-100)
    assert [domain.claim().scopes[0] for _ in range(6)] == list("ababab")


def test_workers_of_different_queues_that_alternate_starve_no_tenant(domain):
    domain.policy(cap=100)
    for scope, queue in (("a", "mail"), ("b", "mail"), ("c", "video")):
        domain.queued(scope, 20, queue_name=queue)
    starts = Counter(domain.claim(queues=[queue]).scopes[0] for queue in ["mail", "video"] * 10)
    assert starts == {"a": 5, "b": 5, "c": 10}


def test_one_set_of_queues_has_one_cursor_however_it_is_spelled(domain):
    for scope in "abc":
        domain.queued(scope, 3, queue_name="x")
    spellings = (["x", "y"], ["y", "x"], ["x", "y", "x"])
    assert [domain.claim(queues=queues).scopes[0] for queues in spellings] == list("abc")


@pytest.mark.parametrize("kind", ["queued", "ready", "expired"])
def test_another_queues_backlog_is_passed_once_and_left_for_its_workers(domain, kind):
    getattr(domain, kind)("a", queue_name="imports")
    assert domain.claim(queues=["mail"]).dispositions == ["empty_page"] * (kind == "expired")
    assert domain.claim(queues=["mail"]).visited == []
    assert domain.claim(queues=["imports"]).scopes == ["a"]


@pytest.mark.parametrize("kind", ["queued", "ready"])
def test_a_visited_tenant_starts_only_the_runs_of_the_claims_queues(domain, kind):
    getattr(domain, kind)("a", queue_name="imports")
    mail = domain.queued("a", queue_name="mail")
    assert domain.ids(domain.claim(5, queues=["mail"]).outcomes) == mail


def test_the_tenants_cap_holds_across_queues(domain):
    domain.policy(cap=3)
    domain.queued("a", 2, queue_name="x")
    domain.queued("a", 2, queue_name="y")
    assert [len(domain.claim(8, queues=[queue]).outcomes) for queue in "xy"] == [2, 1]


def test_a_queue_cap_lets_mail_pass_the_tenants_own_imports(domain):
    domain.options(queue_caps='{"imports": 3}')
    imports = domain.queued("a", 2, queue_name="imports", priority=1) + domain.queued(
        "a", 20, queue_name="imports"
    )
    mail = domain.queued("a", wake=-1, queue_name="mail")
    assert domain.ids(domain.claim(8).outcomes) == imports[:3] + mail
    assert domain.awake() == set()
    domain.finish(imports[0])
    assert domain.ids(domain.claim(8).outcomes) == imports[3:4]


@pytest.mark.parametrize("queues", [[], [""], ["mail", None]])
def test_a_set_of_queues_needs_names(domain, queues):
    with pytest.raises(errors.InvalidParameterValue):
        domain.claim(queues=queues)


def test_an_admitted_run_behind_hundreds_of_a_paused_queue_is_not_parked_away(domain):
    """Parking reads a bounded number of admitted runs, so it does not see this one."""
    domain.ready("a", 300, queue_name="bulk")
    last = domain.ready("a", wake=-1, queue_name="mail")
    domain.options(paused_queues='["bulk"]')

    passed = domain.claim(queues=["bulk"])
    assert (set(passed.visited), passed.outcomes) == ({"a"}, [])
    assert domain.ids(domain.claim(5, queues=["mail"]).outcomes) == last


def test_only_the_call_row_has_inspections(domain):
    domain.queued("a", priority=7)
    assert [row.inspections for row in domain.claim(trace=False).rows] == [None, 1]


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("queues", [None, ["default"]])
def test_a_run_that_is_enqueued_during_the_call_is_leased_with_its_priority(domain, queues):
    domain.replace(markers.with_statement("plan", "PERFORM tests_barrier();"))
    gate = Gate(domain)

    def enqueue():
        gate.await_arrival()
        domain.queued("a", priority=7)
        gate.open()

    writer = in_background(enqueue)
    leases = claim_due(1, queues=queues).leases
    result(writer)
    assert [lease.priority for lease in leases] == [7]
