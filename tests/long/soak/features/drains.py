"""Runs outlast the drain of a worker that is terminated."""

from tests.long.soak.features.delivery import work
from tests.long.soak.history import DRAIN_SECONDS
from tests.long.soak.tenants import ALIASES


def act_enqueue(soak, rng):
    for alias in soak.rounds(rng, ALIASES, pause=3):
        soak.enqueue(work, f"{alias}-patient", DRAIN_SECONDS + 2)


def rule_an_orderly_stop_spends_no_attempt(history):
    others = [line for line in history.lines("disturbance") if line.kind != "terminate"]
    for one, repeat in history.successions():
        if repeat.attempt <= one.attempt or history.causes(one, repeat) != {"terminate"}:
            continue
        # Another worker may have claimed it in between, and died before the task could write that down.
        if not any(line.began < repeat.claimed and line.at > one.started for line in others):
            yield f"{one} lost attempt {one.attempt}"
