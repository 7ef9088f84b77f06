"""A queue's cap and rate hold for all tenants together, and its starts go to them in turn."""

from collections import Counter

import pytest
from psycopg import errors
from psycopg.types.json import Jsonb

from tenantfair.claim import claim_due
from tenantfair.conf.queues import stored_queue_limit
from tests.claim.plans import QUEUED, fill
from tests.support.claims import MAX_ATTEMPTS, NOW, at
from tests.support.db.rows import in_background, result

LLM = {"queue_name": "llm"}


def limit(domain, *queues, **options):
    domain.options(queue_limits=Jsonb(dict.fromkeys(queues or ["llm"], stored_queue_limit(**options))))


def next_claim_at(domain, queues=None):
    return domain.db.execute("SELECT tenantfair_next_claim_at(%s, %s::text[])", [NOW, queues]).fetchone()[0]


def starts(claimed, queue="llm"):
    return "".join(row.scope_key for row in claimed.leases if row.queue_name == queue)


@pytest.mark.parametrize("queues", [None, ["llm"], ["llm", "default"]])
def test_the_cap_holds_across_tenants(domain, queues):
    limit(domain, cap=2)
    domain.claimed("other", 3)
    for scope in "abc":
        domain.queued(scope, 3, **LLM)
    first = domain.claim(8, queues=queues)
    assert (starts(first), first.call.disposition) == ("ab", "exhausted")
    assert starts(domain.claim(8, queues=queues)) == ""
    domain.finish(domain.ids(first.leases)[0])
    assert starts(domain.claim(8)) == "c"


@pytest.mark.parametrize("options", [{"cap": 1}, {"rate": "1/h"}])
def test_a_claim_counts_the_grants_of_the_one_that_it_waited_for(domain, options):
    limit(domain, **options)
    domain.queued("a", 2, **LLM)
    first, second = domain.holding("SELECT 1"), domain.session()
    assert starts(domain.claim(8, by=first)) == "a"
    call = in_background(lambda: domain.claim(8, by=second))
    blockers = "SELECT pg_blocking_pids(%s)"
    while not (call.done() or domain.db.execute(blockers, [second.info.backend_pid]).fetchone()[0]):
        pass
    first.commit()
    assert starts(result(call)) == ""


def test_a_lone_tenant_gets_the_burst_and_then_every_token(domain):
    limit(domain, rate="1/s", burst=3)
    domain.queued("a", 10, **LLM)
    assert [len(domain.claim(8, now=at(s)).leases) for s in (0, 0.999, 1, 3, 50)] == [3, 0, 1, 2, 3]


@pytest.mark.parametrize("share", ["starts", "slots"])
def test_tokens_go_by_weight_whatever_the_backlogs_the_durations_and_the_other_queues(domain, share):
    domain.options(max_active=100, share=share)
    limit(domain, rate="1/s")
    for scope, backlog in (("a", 200), ("b", 9), ("c", 9)):
        domain.queued(scope, backlog, **LLM)
        domain.queued(scope, 30)
    domain.options("b", weight=2)
    order = ""
    for second in range(12):
        for _ in range(2):
            claimed = domain.claim(2, now=at(second), reserve=1)
            order += starts(claimed)
            if short := [row for row in claimed.leases if row.scope_key == "a"]:
                domain.finish(*domain.ids(short))
    assert order == "abbc" * 3


@pytest.mark.parametrize("kind", ["queued", "ready", "expired"])
def test_every_start_needs_a_token_and_the_tenants_other_runs_pass(domain, kind):
    limit(domain, rate="1/h")
    getattr(domain, kind)("a", 3, **LLM)
    domain.queued("a", 2, wake=-1)
    claimed = domain.claim(8)
    assert (starts(claimed), starts(claimed, "default")) == ("a", "aa")
    assert len({row.claim_token for row in claimed.leases}) == 3


@pytest.mark.parametrize(("recovery", "classes"), [("automatic", ["expired"]), ("manual", [])])
def test_an_expired_lease_frees_its_slot_unless_it_has_to_be_reaped(domain, recovery, classes):
    domain.options(lease_recovery=recovery)
    limit(domain, cap=1)
    domain.expired("a", **LLM)
    domain.queued("b", **LLM)
    assert domain.claim(8).classes == classes


@pytest.mark.parametrize(
    "columns", [{"claim_attempts": MAX_ATTEMPTS}, {"expires_at": at(-1)}, {"task_path": "x"}]
)
def test_a_run_whose_task_is_not_called_costs_no_token(domain, columns):
    limit(domain, rate="1/h")
    domain.options(paused_tasks='["x"]')
    domain.queued("a", **LLM, **columns)
    domain.queued("b", 2, **LLM)
    assert domain.claim(8).call.disposition == "budget"
    assert starts(domain.claim(8)) == "b"


def test_a_tenants_own_limits_apply_and_leave_the_room_to_others(domain):
    limit(domain, cap=6)
    for scope in "abcd":
        domain.queued(scope, 9, **LLM)
    domain.options("a", paused=True)
    domain.options("b", max_active=1)
    domain.options("c", rate="1/s", rate_micros=10**6)
    assert Counter(starts(domain.claim(20))) == {"b": 1, "c": 1, "d": 4}


@pytest.mark.parametrize("kind", ["tenants", "members"])
def test_a_full_queue_costs_no_visits_and_says_when_to_come_back(domain, kind):
    limit(domain, rate="1/m")
    scopes = [f"t{number}" for number in range(70)]
    if kind == "members":
        domain.group(*scopes)
    for scope in scopes:
        domain.queued(scope, 2, **LLM)
    # Each tenant's enqueue costs one visit.
    assert sum(len(domain.claim(8).leases) for _ in range(3)) == 1
    idle = domain.claim(8)
    assert (idle.visited, idle.call.disposition, idle.call.eligible_at) == ([], "exhausted", at(60))
    assert next_claim_at(domain) == next_claim_at(domain, ["llm"]) == at(60)

    domain.queued(scopes[0])
    assert next_claim_at(domain) <= NOW
    mail = domain.claim(8)
    assert (mail.scopes, mail.call.disposition) == ([scopes[0]], "exhausted")
    domain.options(queue_limits="{}")
    assert len(domain.claim(8).leases) == 8


def test_limited_queues_and_the_others_take_turns_at_a_scarce_thread(domain):
    limit(domain, "llm", "sms", cap=100)
    for queue in ("default", "llm", "sms"):
        domain.queued("a", 3, queue_name=queue)
    assert [domain.claim().leases[0].queue_name for _ in range(6)] == ["llm", "sms", "default"] * 2


def test_the_reserve_goes_only_to_a_tenant_below_its_share(domain):
    domain.options(share="slots")
    limit(domain, cap=100)
    domain.claimed("a")
    for scope in "abc":
        domain.queued(scope, 5, **LLM)
    assert starts(domain.claim(1, reserve=1)) == "b"
    assert starts(domain.claim(3, reserve=3)) == "c"
    assert starts(domain.claim(2, reserve=1)) == "a"


def test_the_runs_that_a_turn_has_read_are_not_granted_in_another_set(domain):
    domain.options(share="slots")
    limit(domain, cap=100)
    domain.queued("a", 9, **LLM)
    domain.queued("a", 9)
    assert [row.queue_name for row in domain.claim(4, reserve=2).leases] == ["llm", "default"]


def test_a_token_that_a_late_run_leaves_goes_to_a_turn_before_a_loan(domain):
    domain.options(share="slots")
    limit(domain, rate="1/h")
    for scope in "ab":
        domain.queued(scope, expires_at=at(-1), **LLM)
    domain.queued("c", **LLM)
    domain.claimed("busy")
    domain.queued("busy", **LLM)
    assert starts(domain.claim(8)) == "abc"


def test_the_search_for_borrowers_does_not_lock_every_tenant_that_waits(domain):
    domain.options(share="slots")
    limit(domain, rate="1/h")
    fill(domain, "'t' || n", QUEUED | {"queue_name": "'llm'", "expires_at": "'-infinity'"}, 600)
    caller = domain.holding("SELECT 1")
    assert domain.claim(8, by=caller).call.disposition == "budget"
    free = domain.db.execute("SELECT FROM tenantfair_partition FOR UPDATE SKIP LOCKED").rowcount
    caller.rollback()
    assert free > 300


@pytest.mark.django_db(transaction=True)
def test_a_claim_ahead_stops_only_for_a_limited_run_that_could_start(domain):
    def ahead():
        batch = claim_due(2, now=NOW, ahead=True)
        return [lease.queue_name for lease in batch.leases], batch.call.needs_threads

    limit(domain, rate="1/h")
    domain.queued("a", 9)
    assert ahead() == (["default"] * 2, False)
    domain.queued("b", 2, **LLM)
    assert ahead() == ([], True)
    assert claim_due(1, now=NOW).leases[0].queue_name == "llm"
    assert ahead() == (["default"] * 2, False)


@pytest.mark.parametrize(
    "value", [[], {"q": 1}, {"": {}}, {"q": {"cap": 0}}, {"q": {"cap": "2"}}, {"q": {"rate": "1/s"}}]
)
def test_raw_sql_cannot_store_a_limit_that_a_claim_could_not_read(domain, value):
    with pytest.raises((errors.CheckViolation, errors.InvalidParameterValue)):
        domain.options(queue_limits=Jsonb(value))
