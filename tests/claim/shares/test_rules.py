"""What a tenant is owed in seconds under `SHARE = "slots"`, as docs/reference/bound.md states it.

Each rule is checked on known cases and on generated ones. TENANTFAIR_SHARE_EXAMPLES says on how many.
"""

import os
from dataclasses import replace
from operator import attrgetter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.claim.shares import scenarios as generate
from tests.claim.shares.simulation import (
    END,
    ENDLESS,
    SETTLED,
    Flags,
    Limit,
    Scenario,
    Simulation,
    Work,
    simulate,
)

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

README = Flags(concurrency=20, reserve=10)
SPLIT = README._replace(reserve_process=True)
BOTH = ("default", "llm")
AMPLE = Limit("queue", "llm", cap=30, per_minute=6000, burst=100)
# Five tenants have short runs, and one has long ones in another queue.
ONE_SLOW = Scenario((*map(Work, "abcde"), Work("x", "llm", 12)))


def generated(test):
    examples = int(os.environ.get("TENANTFAIR_SHARE_EXAMPLES", "4"))
    return settings(max_examples=examples)(given(data=st.data())(test))


def known(**cases):
    return pytest.mark.parametrize("scenario", cases.values(), ids=cases)


def with_limits(data, scenario, least, most, **options):
    limits = st.lists(
        generate.limits(scenario, **options),
        min_size=least,
        max_size=most,
        unique_by=attrgetter("of", "name"),
    )
    return replace(scenario, limits=tuple(data.draw(limits)))


def margin(scenario, owner):
    """Return by how many threads two equal shares may differ: threads are whole, and each worker rounds."""
    workers = sum(flags.processes + flags.reserve_process for flags in scenario.workers)
    return max(workers, scenario.weight(owner)) + 1e-6


def assert_same_shares(first, second):
    ours, theirs = simulate(first).shares, simulate(second).shares
    for owner in ours | theirs:
        assert abs(ours[owner] - theirs[owner]) <= margin(first, owner), (owner, ours, theirs)


# 1. A tenant with nothing running starts at once, while the other busy tenants' weights fit into the reserve.


def assert_quiet_tenants_start(scenario):
    simulation = Simulation(scenario)
    for _ in simulation.seconds(SETTLED):
        busy = {scenario.owner(run.work) for run in simulation.running}
        for work in +simulation.waiting:
            if scenario.owner(work) not in busy and not simulation.may_be_held_back(work):
                for context in (worker.context for worker in simulation.workers):
                    if work.queue in (context.config.queues or [work.queue]):
                        reserve = context.config.reserve_under("slots")
                        assert scenario.weight(*busy) > reserve, f"{work} waits at {simulation.now}"


@known(
    readme=Scenario(
        (*(Work(f"t{n}", seconds=ENDLESS, arrival=n) for n in range(10)), Work("q", arrival=12)), (README,)
    ),
    # All ten first runs start on the reserve, because "x" has the other threads until then.
    full_reserve_process=Scenario(
        (
            Work("x", seconds=8, count=10),
            *(Work(f"t{n}", seconds=ENDLESS, arrival=1) for n in range(10)),
            Work("q", arrival=12),
        ),
        (SPLIT,),
    ),
    reserve_process_fills_after_the_loans=Scenario(
        (
            Work("x", seconds=4, count=10),
            *(Work(f"t{n}", seconds=ENDLESS, arrival=1 + n) for n in range(10)),
            Work("q", arrival=12),
        ),
        (SPLIT,),
    ),
    two_queues=Scenario(
        (Work("a", "llm", ENDLESS), Work("a", "default", ENDLESS, 1), Work("q", arrival=2)),
        (Flags(queues=BOTH),),
        (AMPLE,),
    ),
)
def test_a_quiet_tenant_starts_at_once(scenario):
    assert_quiet_tenants_start(scenario)


@generated
def test_a_quiet_tenant_starts_at_once_in_any_configuration(data):
    assert_quiet_tenants_start(with_limits(data, data.draw(generate.scenarios(endless_floods=True)), 0, 3))


# 2. A limit that is never reached changes no share, and no limit lowers the share of another tenant.


@known(
    one_slow=ONE_SLOW,
    one_quick=Scenario((Work("a", seconds=12), Work("x", "llm"))),
    reserve_process=replace(ONE_SLOW, workers=(SPLIT,)),
    same_queue=Scenario((Work("a", "llm", 12), Work("x", "llm")), (README,)),
)
def test_an_ample_limit_changes_no_share(scenario):
    assert_same_shares(scenario, replace(scenario, limits=(AMPLE,)))


@generated
def test_no_ample_limit_changes_any_share(data):
    scenario = data.draw(generate.scenarios())
    assert_same_shares(scenario, with_limits(data, scenario, 1, 3, reachable=False))


def assert_others_lose_nothing(scenario):
    before, after = simulate(replace(scenario, limits=())).shares, simulate(scenario).shares
    limited = [
        work for work in scenario.work if any(scenario.applies(each, work) for each in scenario.limits)
    ]
    for owner in before.keys() - map(scenario.owner, limited):
        assert after[owner] >= before[owner] - margin(scenario, owner), (owner, before, after)


@pytest.mark.parametrize("limit", [{"cap": 8}, {"per_minute": 60}], ids=["cap", "rate"])
def test_a_scarce_limit_takes_no_threads_from_another_queue(limit):
    work = (Work("a"), Work("x", "llm", 30))
    assert_others_lose_nothing(Scenario(work, limits=(Limit("queue", "llm", **limit),)))


@generated
def test_no_limit_lowers_the_share_of_another_tenant(data):
    assert_others_lose_nothing(
        with_limits(data, data.draw(generate.scenarios(generate.separate_workers)), 1, 2)
    )


# 3. A scarce rate is shared by weight, whatever its tenants run in other queues, if those runs end.


def assert_rate_goes_by_weight(scenario):
    calls = [work for work in scenario.work if work.queue == "llm"]
    starts = simulate(scenario).starts
    counts = {work.tenant: sum(second >= SETTLED for second in starts[work]) for work in calls}
    rounds = (END - SETTLED) * scenario.limits[0].per_minute / 60 / scenario.weight(*counts)
    for tenant, count in counts.items():
        assert abs(count / scenario.weight(tenant) - rounds) <= 1, counts


@pytest.mark.parametrize(
    "worker", [Flags(), README, SPLIT], ids=["small_reserve", "readme", "reserve_process"]
)
def test_a_tenants_imports_cost_it_no_turn_at_a_rate(worker):
    work = (Work("a", seconds=12), Work("a", "llm", arrival=1), Work("b", "llm", arrival=1))
    assert_rate_goes_by_weight(Scenario(work, (worker,), (Limit("queue", "llm", per_minute=30),)))


@generated
def test_any_scarce_rate_goes_by_weight(data):
    others = data.draw(generate.scenarios(generate.alike_workers))
    tenants = sorted(set(map(others.owner, others.work)))
    callers = data.draw(st.lists(st.sampled_from([*tenants, "x"]), min_size=2, max_size=4, unique=True))
    work = [each for each in others.work if each.queue != "llm"]
    work += [Work(tenant, "llm", data.draw(st.integers(1, 2))) for tenant in callers]
    # The rate must be scarcer than the threads: beyond any worker's reserve, each tenant can have its weight.
    needed, reserve = others.weight(*tenants, "x") + len(work), data.draw(st.integers(0, 10))
    workers = tuple(each._replace(concurrency=needed + reserve, reserve=reserve) for each in others.workers)
    rate = Limit(
        "queue", "llm", per_minute=data.draw(st.sampled_from([20, 30])), burst=data.draw(st.integers(1, 3))
    )
    assert_rate_goes_by_weight(replace(others, work=tuple(work), workers=workers, limits=(rate,)))


# 4. Configurations that mean the same give the same shares.


def naming_all_queues(scenario):
    workers = (flags._replace(queues=flags.queues or generate.QUEUES) for flags in scenario.workers)
    return replace(scenario, workers=tuple(workers))


def with_separate_commands(scenario):
    workers = (flags._replace(processes=1) for flags in scenario.workers for _ in range(flags.processes))
    return replace(scenario, workers=tuple(workers))


def with_groups_of_one(scenario):
    alone = {each.tenant for each in scenario.work} - {*scenario.parents, *scenario.parents.values()}
    idle = tuple(Work(f"{tenant}'s member", arrival=END) for tenant in sorted(alone))
    parents = {each.tenant: each.tenant.removesuffix("'s member") for each in idle}
    return replace(scenario, work=scenario.work + idle, parents=scenario.parents | parents)


def with_a_limit_on_an_unused_queue(scenario):
    return replace(scenario, limits=(*scenario.limits, Limit("queue", "unused", cap=1)))


REWRITES = (naming_all_queues, with_separate_commands, with_groups_of_one, with_a_limit_on_an_unused_queue)


def test_a_reserve_process_leaves_a_lone_tenant_its_threads():
    assert simulate(Scenario((Work("a", seconds=5),), (SPLIT,))).shares["a"] == pytest.approx(10)


def test_one_reserve_process_for_two_workers_acts_like_one_for_each():
    scenario = replace(ONE_SLOW, workers=(Flags(8, 3, processes=2, reserve_process=True),))
    assert_same_shares(scenario, with_separate_commands(scenario))


def test_naming_all_queues_changes_no_share():
    work = (Work("a", "llm", ENDLESS, count=6), Work("a", arrival=1), Work("b", "llm", arrival=1))
    scenario = Scenario(work, (Flags(13),), (AMPLE,))
    assert_same_shares(scenario, naming_all_queues(scenario))


@generated
def test_configurations_that_mean_the_same_give_the_same_shares(data):
    scenario = with_limits(data, data.draw(generate.scenarios()), 0, 2)
    assert_same_shares(scenario, data.draw(st.sampled_from(REWRITES))(scenario))
