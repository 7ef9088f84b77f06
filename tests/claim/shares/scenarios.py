"""Generates tenants, their work, workers and limits."""

from hypothesis import strategies as st

from tests.claim.shares.simulation import ENDLESS, Flags, Limit, Scenario, Work

QUEUES = ("default", "llm", "sms")
queues = st.sampled_from(QUEUES)
lengths = st.sampled_from([1, 2, 5, 12])


@st.composite
def flags(draw, served):
    concurrency = draw(st.integers(2, 12))
    reserve = draw(st.none() | st.integers(0, concurrency - 1))
    return Flags(concurrency, reserve, draw(served), draw(st.sampled_from([1, 1, 1, 2])), draw(st.booleans()))


_served = st.none() | st.sets(queues, min_size=1).map(sorted).map(tuple)
any_workers = st.lists(flags(_served), min_size=1, max_size=3).map(tuple)
alike_workers = st.lists(flags(st.sampled_from([None, QUEUES])), min_size=1, max_size=2).map(tuple)
# No two of these share only some of their queues.
separate_workers = alike_workers | st.tuples(flags(st.just(QUEUES[:2])), flags(st.just(QUEUES[2:])))


def limits(scenario, *, reachable=True):
    """Return a strategy for one limit of any kind on the work of `scenario`."""
    caps = st.integers(1, 9) if reachable else st.integers(scenario.threads + 1, 100)
    rates = st.sampled_from([15, 30, 60, 240] if reachable else [6000])
    bursts = st.sampled_from([1, 3, 10] if reachable else [100])
    tenant = st.just("tenant"), st.sampled_from([each.tenant for each in scenario.work])
    queue = st.just("queue"), st.sampled_from([each.queue for each in scenario.work])
    return st.one_of(
        st.builds(Limit, *queue, cap=caps),
        st.builds(Limit, *queue, cap=st.none() | caps, per_minute=rates, burst=bursts),
        st.builds(Limit, st.just("each in queue"), queue[1], cap=caps),
        st.builds(Limit, *tenant, cap=caps),
        st.builds(Limit, *tenant, per_minute=rates, burst=bursts),
        *(st.builds(Limit, *target, paused=st.just(True)) for target in (queue, tenant) if reachable),
    )


@st.composite
def scenarios(draw, workers=any_workers, *, endless_floods=False):
    tenants, work = "abcdef"[: draw(st.integers(2, 6))], []
    for tenant in tenants:
        for queue in draw(st.lists(queues, min_size=1, max_size=2, unique=True)):
            seconds, count = draw(lengths | st.just(ENDLESS)), draw(st.sampled_from([None, None, None, 1, 3]))
            if seconds == ENDLESS and not endless_floods:
                count = 1
            work.append(Work(tenant, queue, seconds, draw(st.integers(0, 10)), count))
    return Scenario(
        tuple(work),
        draw(workers),
        weights=draw(st.dictionaries(st.sampled_from(tenants), st.integers(2, 3), max_size=2)),
        parents=dict.fromkeys(draw(st.lists(st.sampled_from(tenants[1:]), max_size=2)), "a"),
    )
