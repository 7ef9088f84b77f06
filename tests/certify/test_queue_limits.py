"""The certificate judges the turns of limited queues, and notices a start beyond a limit."""

import pytest

from tenantfair.certify import Rule
from tenantfair.sql import manifest
from tests.certify.scene import certified, claim
from tests.claim.test_queue_limits import limit
from tests.support.claims import at
from tests.support.randomized.history import MAX_ATTEMPTS, History
from tests.support.randomized.model_check import open_model_domain

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.slow
@pytest.mark.parametrize(("options", "rule"), [({"cap": 1}, Rule.CAP), ({"rate": "1/h"}, Rule.RATE)])
def test_a_claim_that_ignores_the_room_is_caught(domain, options, rule):
    limit(domain, **options)
    for scope in "ab":
        domain.queued(scope, queue_name="llm")
    definition = manifest.functions()["tenantfair_run_sets"].definition
    domain.replace(definition.replace("least(v_left, (p_call.queue_set).room)", "v_left"))

    assert {each.rule for each in certified(lambda: claim(domain, 2)).violations} == {rule}


@pytest.mark.parametrize("has_turn", [True, False])
@pytest.mark.parametrize("write", ["finish", "enqueue"])
def test_a_tenant_that_begins_to_wait_during_a_call_is_not_passed(domain, write, has_turn):
    """The write commits after the turns have read the borrowers, and before the walk that lends to them."""
    domain.options(share="slots")
    limit(domain, cap=100)
    running = domain.claimed("a")
    domain.claimed("b")
    domain.options("a", lent_at=at(-1))
    for scope in "ab":
        domain.queued(scope, 5, queue_name="llm")
    domain.queued("quiet", int(has_turn), queue_name="llm")
    writes = {
        "finish": lambda: domain.finish(*running),
        "enqueue": lambda: domain.queued("new", queue_name="llm"),
    }

    def play():
        assert "b" in domain.while_stopped(writes[write], "pick" if has_turn else "park", demand=4).scopes

    assert certified(play).violations == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_random_histories_keep_the_bound(seed):
    def play():
        for _ in range(40):
            domain.db.execute(
                "SELECT set_config('tenantfair.ahead', %s::text, false)", [chance.random() < 0.2]
            )
            claim(domain, **history.request(), now=history.now, attempts=MAX_ATTEMPTS)
            chance.choice((history.wait, history.end_runs, history.enqueue, history.edit_policy))()

    with open_model_domain() as domain:
        history = History(domain, seed, limits=True)
        chance = history.chance
        history.begin()
        domain.options(paused=False, scan_budget=32)
        certificate = certified(play)

    assert certificate.calls
    assert certificate.violations == []
