"""Contenders claim until nothing is left or their time is up; nothing completes.

Each has a fresh copy of its database, and they take short turns: a shared machine changes its speed within
seconds, so cells that follow one another would compare two machines.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from tests.benchmarks import turns
from tests.benchmarks.bench import Bench
from tests.benchmarks.claimers import Claim, claimer
from tests.benchmarks.clients import Clients, Go
from tests.benchmarks.rows import percentile

Name = TypeVar("Name")

# Turns are no shorter than this, so that how they begin and end weighs little.
_TURN_SECONDS = 0.1
_TURN_CALLS = 60


@dataclass(frozen=True, slots=True)
class Contender:
    """So many `clients` of `processes`, each with a `claimer(url, demand)` on one copy of `template`."""

    template: str
    claimer: Callable[[str, int], Claim]
    processes: Clients
    clients: int = 1


@dataclass(frozen=True, slots=True)
class Rate:
    per_second: float
    first_ms: float
    p50_ms: float
    p99_ms: float
    refused: int


def ours(bench: Bench, template: str, variant: str, clients: int = 1) -> Contender:
    return Contender(template, partial(claimer, variant), bench.clients, clients)


def drain(bench: Bench, contenders: Mapping[Name, Contender], *, demand: int, runs: int) -> dict[Name, Rate]:
    """Return the rate of each over all of its turns; every template holds `runs`."""
    number = max(1, min(round(bench.seconds / _TURN_SECONDS), runs // demand // _TURN_CALLS))
    with ExitStack() as stack:
        # It would have the turns of all others to clean up in, at their cost.
        stack.enter_context(bench.databases.without_autovacuum())
        copies = {
            name: stack.enter_context(bench.databases.copy(each.template))
            for name, each in contenders.items()
        }
        prepared: dict[Name, Go] = {}
        used: Counter[Clients] = Counter()
        for name, each in contenders.items():
            call = {
                "claimer": partial(each.claimer, bench.databases.url(copies[name]), demand),
                "runs": (runs / each.clients - demand) / number,
                "seconds": bench.seconds / number,
            }
            prepared[name] = each.processes.prepare(
                turns.prepare, [call] * each.clients, first=used[each.processes]
            )
            used[each.processes] += each.clients
        made = [{name: go() for name, go in prepared.items()} for _ in range(number)]
    return {name: rate([lap[name] for lap in made]) for name in contenders}


def rate(made: Sequence[Sequence[turns.Turn]]) -> Rate:
    """Sum up turns, each of all clients: one lasts from the first one's start to the last one's grant."""
    each = [turn for together in made for turn in together]
    calls = [seconds for turn in each for seconds in turn.calls]
    if not calls:
        raise RuntimeError("nothing was claimed")
    seconds = sum(
        max(turn.ended for turn in together) - min(turn.began for turn in together) for together in made
    )
    return Rate(
        per_second=sum(turn.claimed for turn in each) / seconds,
        first_ms=percentile([turn.first for turn in each], 0.5) * 1e3,
        p50_ms=percentile(calls, 0.5) * 1e3,
        p99_ms=percentile(calls, 0.99) * 1e3,
        refused=sum(turn.refused for turn in each),
    )
