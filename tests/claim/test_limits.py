"""Rates and pauses hold queued runs back, and park their tenants."""

import pytest
from psycopg import errors

from tests.support.claims import at

PER_SECOND = {"rate": "1/s", "rate_micros": 10**6}


@pytest.mark.parametrize("scope", ["a", None], ids=["own rate", "default rate"])
def test_admissions_never_exceed_the_burst_plus_the_rate(domain, scope):
    domain.policy(cap=1000)
    domain.queued("a", 50)
    domain.options(scope, **PER_SECOND, burst=3)
    starts = [len(domain.claim(8, now=at(second)).outcomes) for second in (0, 0.5, 1, 1.999999, 3, 2, 50)]
    assert starts == [3, 0, 1, 0, 2, 0, 3]


def test_a_throttled_tenant_is_parked_until_its_next_token(domain):
    domain.queued("a", 5)
    domain.options("a", **PER_SECOND)
    found = domain.claim(8)
    assert (found.scopes, found.call.eligible_at, domain.awake()) == (["a"], at(1), set())


@pytest.mark.parametrize("scope", ["a", None], ids=["own rate", "default rate"])
def test_a_higher_rate_applies_at_once(domain, scope):
    domain.queued("a", 5)
    domain.options(scope, rate="1/d", rate_micros=86400 * 10**6)
    domain.claim(8)
    domain.options(scope, **PER_SECOND)
    assert domain.claim(8, now=at(1)).scopes == ["a"]


def test_admitted_runs_start_again_without_a_token(domain):
    domain.queued("a", 2)
    domain.options("a", **PER_SECOND)
    domain.release(*domain.ids(domain.claim(8).outcomes))
    assert domain.claim(8).classes == ["admitted_ready"]


@pytest.mark.parametrize("kind", ["queued", "ready", "expired"])
@pytest.mark.parametrize(
    ("scope", "pause", "resume"),
    [
        ("a", {"paused": True}, {"paused": False}),
        (None, {"paused": True}, {"paused": False}),
        (None, {"paused_queues": '["default"]'}, {"paused_queues": "[]"}),
    ],
    ids=["tenant", "domain", "queue"],
)
def test_nothing_starts_during_a_pause_and_everything_after_it(domain, kind, scope, pause, resume):
    getattr(domain, kind)("a")
    domain.options(scope, **pause)
    assert domain.claim(8).scopes == []
    assert domain.claim(8).visited == []
    domain.options(scope, **resume)
    assert domain.claim(8).scopes == ["a"]


@pytest.mark.parametrize(
    ("scope", "columns"),
    [
        ("a", {"weight": 0}),
        ("a", {"weight": 257}),
        ("a", {"burst": 0}),
        ("a", {"rate": "1/s"}),
        ("a", {"rate": "1/s", "rate_micros": 0}),
        (None, {"share": "turns"}),
        (None, {"rate_micros": 5}),
        (None, {"queue_caps": '{"mail": 0}'}),
        (None, {"queue_caps": '{"mail": "3"}'}),
        (None, {"queue_caps": "[]"}),
        ("a", {"queue_caps": '{"mail": 0}'}),
        ("a", {"queue_caps": '{"mail": "3"}'}),
        ("a", {"queue_caps": "null"}),
        (None, {"paused_queues": "{}"}),
    ],
)
def test_the_database_refuses_options_that_a_claim_could_not_use(domain, scope, columns):
    with pytest.raises(errors.CheckViolation):
        domain.options(scope, **columns)
