"""The oracle accepts the model, its bound is the published one, and it refuses what no claim can do."""

from dataclasses import replace
from itertools import product
from math import ceil

import pytest

from tests.spec import model, scenarios
from tests.spec.oracle import Counts, Refused, Rule, Visit, Wait, judge
from tests.spec.witness import ModelWitness


def trace_of(history, rules=model.Call):
    witness = ModelWitness(rules)
    history(witness)
    return witness.trace


def refusal(trace):
    with pytest.raises(Refused) as refused:
        judge(trace)
    return refused.value.rule


def first_wait(witness, scope):
    return next(wait for wait in judge(witness.trace) if wait.scope == scope)


@pytest.mark.parametrize("history", scenarios.SHORT)
def test_the_model_is_accepted(history):
    assert any(wait.is_served for wait in judge(trace_of(history)))


@pytest.mark.parametrize("seed", range(4))
def test_random_histories_of_the_model_are_accepted(seed):
    assert judge(trace_of(lambda witness: scenarios.random_history(witness, seed, calls=25, locks=seed > 1)))


@pytest.mark.parametrize(
    ("others", "walk", "misses", "expected"),
    [(1, 2, 0, (1, 8, 2)), (99, 100, 0, (99, 792, 100)), (1, 500, 0, (1, 8, 17)), (1, 34, 2, (3, 24, 9))],
)
def test_without_options_the_bound_has_the_published_numbers(others, walk, misses, expected):
    wait = Wait("target", "target", 32, 0, is_beyond_lap=False, misses=misses, walk=set(range(walk)))
    wait.weights.update(map(str, range(others)))
    assert wait.bound == expected


@pytest.mark.slow
@pytest.mark.parametrize("size", [2, 3, 4])
def test_frozen_rings_keep_the_three_formulas_and_reach_them(size):
    """Every small ring of busy and of locked tenants, at each cursor, budget, demand and number of misses."""
    reached = set()
    grid = product(product((True, False), repeat=size - 1), range(size + 1), (1, 2, 32), (1, 3), (0, 1))
    for busy, cursor, budget, demand, misses in grid:
        witness = ModelWitness()
        for n in range(size - 1):
            witness.enqueue(f"s{n}", 9)
        witness.enqueue("target")
        witness.configure(None, budget=budget, cursors={None: model.Cursor(cursor)})
        idle = [f"s{n}" for n, is_busy in enumerate(busy) if not is_busy]
        visits = []
        while not any(visit.runs for visit in visits):
            witness.claim(demand, locked_scopes=idle + ["target"] * (len(visits) < misses))
            visits += [visit for visit in witness.trace[-1].visits if visit.place == "target"]
        wait = first_wait(witness, "target")
        rounds, others = len(visits), sum(busy)
        calls = rounds * (others + ceil((size - others) / budget))
        bound = Counts(rounds * others, 8 * rounds * others, calls)
        assert all(seen <= most for seen, most in zip(wait.seen, bound, strict=True)), wait
        if (wait.turns, wait.seen.calls) == (bound.turns, bound.calls):
            reached.add((others, rounds))
    assert reached >= set(product(range(1, size), (1, 2)))


@pytest.mark.slow
def test_a_tenant_beyond_the_laps_end_needs_the_extra_round():
    witness = ModelWitness()
    witness.enqueue("old", 2)
    witness.claim()
    for n in range(40):
        witness.enqueue(f"new{n}", 2)
    for _ in range(73):
        witness.claim()
    wait = first_wait(witness, "new39")
    assert (wait.is_served, wait.is_beyond_lap, wait.turns, len(wait.weights)) == (True, True, 72, 40)


def test_a_member_waits_one_round_for_each_member_ahead():
    witness = ModelWitness()
    scenarios.group(witness)
    wait = first_wait(witness, "b")
    assert (wait.visits, wait.seen) == (1, Counts(2, 2, 3))


def first_call(**changes):
    return lambda trace: [replace(trace[0], **changes), *trace[1:]]


def with_limit(**changes):
    return lambda trace: first_call(before=replace(trace[0].before, **changes))(trace)


# Of `scenarios.wide_backlog`, whose first call gives run 1 to a and run 31 to b.
FORGERIES = {
    "a call is left out": (lambda trace: trace[:1] + trace[2:], Rule.CONTIGUOUS),
    "calls are swapped": (lambda trace: [trace[1], trace[0]], Rule.CONTIGUOUS),
    "a call is repeated": (lambda trace: [trace[0], trace[0]], Rule.CONTIGUOUS),
    "a call was rolled back": (lambda trace: first_call(after=trace[0].before)(trace), Rule.CONTIGUOUS),
    "a visit is left out": (first_call(visits=[Visit("b", [31])]), Rule.SKIPPED),
    "a grant is denied": (first_call(visits=[Visit("a"), Visit("b", [31])]), Rule.IN_VAIN),
    "another tenant's run": (first_call(visits=[Visit("a", [1, 31])]), Rule.OWNER),
    "a run that is not there": (first_call(visits=[Visit("a", [1, 999])]), Rule.OWNER),
    "a run that was not leased": (first_call(visits=[Visit("a", [2]), Visit("b", [31])]), Rule.EVIDENCE),
    "a smaller demand": (first_call(demand=1), Rule.BUDGET),
    "a larger demand": (first_call(demand=3), Rule.EARLY_STOP),
    "nine runs in a turn": (first_call(demand=9, visits=[Visit("a", range(1, 10))]), Rule.TURN),
    "a smaller budget": (with_limit(budget=1), Rule.BUDGET),
    "a paused domain": (with_limit(paused=True), Rule.PAUSE),
}


@pytest.mark.parametrize(("forge", "rule"), FORGERIES.values(), ids=FORGERIES)
def test_a_forged_trace_is_refused_by_the_rule_it_breaks(forge, rule):
    assert refusal(forge(trace_of(scenarios.wide_backlog))) is rule


class EndlessLap(model.Call):
    def run(self):
        self.cursor = self.cursor._replace(lap_end=None)
        super().run()


class OneCursor(model.Call):
    def run(self):
        self.cursor = self.domain.cursors.get(None, model.Cursor())
        super().run()
        self.domain.cursors[None] = self.cursor


class DoubleWeight(model.Call):
    def weight(self, position):
        return 2 * super().weight(position)


class EagerLender(model.Call):
    def take_turns(self):
        return bool(self.walk(borrowers=True)) or super().take_turns()


class FixedMembers(model.Call):
    def run(self):
        super().run()
        for tenant in self.domain.tenants.values():
            tenant.member_turn = 0


class OneOrderOfMembers(model.Call):
    def send_back(self, member):
        member.queue_turns = dict.fromkeys(
            (frozenset([queue]) for queue in scenarios.QUEUES), self.domain.next_turn(member.group)
        )


class NoGroupLimits(model.Call):
    def group_room(self, group):
        return model.UNLIMITED, model.UNLIMITED


class NoQueueCap(model.Call):
    def queue_slots(self, scope, queue):
        return model.UNLIMITED


class OneQueueCap(model.Call):
    def queue_slots(self, scope, queue):
        return self.domain.queue_caps[queue] - self.domain.admitted(scope, queue=queue)


@pytest.mark.parametrize(
    ("rules", "history", "rule"),
    [
        (EndlessLap, scenarios.newcomers, Rule.LAP),
        (OneCursor, scenarios.queue_sets, Rule.SKIPPED),
        (DoubleWeight, scenarios.weights, Rule.TURN),
        (EagerLender, scenarios.loans, Rule.LOAN),
        (FixedMembers, scenarios.group, Rule.IN_VAIN),
        (OneOrderOfMembers, scenarios.group_in_queue_sets, Rule.IN_VAIN),
        (NoGroupLimits, scenarios.group_cap, Rule.CAP),
        (NoGroupLimits, scenarios.group_rate, Rule.RATE),
        (NoQueueCap, scenarios.queue_cap, Rule.CAP),
        (OneQueueCap, scenarios.own_queue_cap, Rule.CAP),
    ],
)
def test_a_broken_model_is_refused(rules, history, rule):
    assert refusal(trace_of(history, rules)) is rule
