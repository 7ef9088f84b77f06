"""W1, one tenant with 20,000 ready runs, and W2, 2,000 tenants with 50 each: how fast a claim can be."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

from tests.benchmarks import seeds
from tests.benchmarks.bench import Bench
from tests.benchmarks.claimers import FACADE, FUNCTION, SERIAL, THROUGH, VARIANTS, rotator
from tests.benchmarks.drain import Contender, Rate, drain, ours
from tests.benchmarks.rows import FLOOR, OWN_FLOOR, Row, Target, at_least, at_most, make_row
from tests.benchmarks.server import Connection

W1, W2 = "W1", "W2"
ONE, CAPPED, MANY = "one tenant", "one tenant, cap 15,000", "2,000 tenants"
CAP = 15_000

_OF_THE_FLOOR = {1: 0.40, 8: 0.33, 32: 0.33}
_RUNS = {"seed_w1": seeds.size(seeds.one_tenant()), "seed_w2": seeds.size(seeds.many_tenants())}
_KEPT = 0.9
_LONGEST_MS = {8: 20.0, 32: 60.0}


def run_w1(bench: Bench) -> None:
    template = seeds.make(bench.databases, "seed_w1", seeds.one_tenant())
    for demand in (8,) if bench.quick else (1, 8, 32):
        crowds = (1,) if demand == 1 else (1, 8) if bench.quick else (1, 4, 8)
        has_controls = demand > 1 and not bench.quick
        samples = _samples(bench, template, demand, crowds, (*VARIANTS, SERIAL) if has_controls else VARIANTS)
        for clients in crowds:
            target = at_least(_OF_THE_FLOOR[demand]) if clients == 1 else None
            rows = _rates(W1, ONE, samples[clients], demand, clients, target)
            if demand == 1:
                rows += _first(samples[clients])
            if clients > 1:
                rows += _kept(samples[clients], samples[1], demand, clients)
            bench.add(*rows)
        if has_controls:
            bench.add(_uncontended(bench, template, demand, sessions=crowds[-1]))
    bench.databases.drop(template)
    if bench.quick:
        return
    template = seeds.make(bench.databases, "seed_w1", seeds.one_tenant(), _put_cap)
    for demand in (1, 8, 32):
        samples = _samples(bench, template, demand, (1,), (FLOOR, OWN_FLOOR, FACADE))[1]
        bench.add(*_rates(W1, CAPPED, samples, demand, 1, None))
    bench.databases.drop(template)


def _put_cap(connection: Connection) -> None:
    connection.execute("UPDATE tenantfair_policy SET max_active = %s", [CAP])


def run_w2(bench: Bench) -> None:
    template = seeds.make(bench.databases, "seed_w2", seeds.many_tenants())
    for demand in (8,) if bench.quick else (1, 8, 32):
        crowds = (1, 4) if demand == 32 else (1,)
        for clients, samples in _samples(bench, template, demand, crowds).items():
            bench.add(*_rates(W2, MANY, samples, demand, clients, None))
    bench.databases.drop(template)


def _samples(
    bench: Bench, template: str, demand: int, crowds: Sequence[int], variants: Sequence[str] = VARIANTS
) -> dict[int, list[dict[str, Rate]]]:
    """Samples by number of clients; in each round all of them and all variants take turns."""
    samples: dict[int, list[dict[str, Rate]]] = {clients: [] for clients in crowds}
    for _ in range(bench.rounds):
        bench.say(f"{template}: demand {demand}, {crowds} clients")
        contenders = {
            (variant, clients): ours(bench, template, variant, clients)
            for variant in variants
            for clients in crowds
        }
        rates = drain(bench, contenders, demand=demand, runs=_RUNS[template])
        for clients in crowds:
            samples[clients].append({variant: rates[variant, clients] for variant in variants})
    return samples


def _rates(
    workload: str,
    case: str,
    samples: Sequence[Mapping[str, Rate]],
    demand: int,
    clients: int,
    target: Target | None,
) -> list[Row]:
    per_second = [{name: rate.per_second for name, rate in sample.items()} for sample in samples]
    return [
        make_row(
            workload,
            case,
            per_second,
            variant,
            unit="claims/s",
            demand=demand,
            clients=clients,
            target=target,
            through=THROUGH[variant],
            note=_times([sample[variant] for sample in samples]),
        )
        for variant in (FUNCTION, FACADE)
        if variant in samples[0]
    ]


def _first(samples: Sequence[Mapping[str, Rate]]) -> list[Row]:
    """The first call of a session, which makes its plans and is part of no other figure."""
    first = [{name: rate.first_ms for name, rate in sample.items()} for sample in samples]
    return [
        make_row(
            W1,
            f"{ONE}, first claim of a session",
            first,
            variant,
            unit="ms",
            demand=1,
            through=THROUGH[variant],
        )
        for variant in (FUNCTION, FACADE)
    ]


def _kept(
    samples: Sequence[Mapping[str, Rate]], alone: Sequence[Mapping[str, Rate]], demand: int, clients: int
) -> list[Row]:
    """What more clients keep of the rate of one, and how long the slowest calls take."""
    shares = [
        {name: together[name].per_second / single[name].per_second for name in together}
        for together, single in zip(samples, alone, strict=True)
    ]
    slowest = [{name: rate.p99_ms for name, rate in sample.items()} for sample in samples]
    row = partial(make_row, W1, demand=demand, clients=clients)
    kept = partial(row, f"{ONE}, kept of one client", shares, unit="x")
    longest = partial(row, f"{ONE}, p99", slowest, unit="ms", target=at_most(_LONGEST_MS[demand]))
    rows = []
    for variant in (FUNCTION, FACADE):
        rows.append(kept(variant, target=at_least(_KEPT, "value"), through=THROUGH[variant]))
        rows.append(longest(variant, through=THROUGH[variant]))
    if SERIAL in samples[0]:
        rows.append(kept(SERIAL, through=THROUGH[SERIAL]))
    return rows


def _uncontended(bench: Bench, template: str, demand: int, *, sessions: int) -> Row:
    """What one client keeps that uses the sessions of a crowd: the loss that no lock has a part in."""
    variants = (FLOOR, OWN_FLOOR, FUNCTION)
    contenders = {
        (variant, number): Contender(template, partial(rotator, variant, number), bench.clients)
        for variant in variants
        for number in (1, sessions)
    }
    shares = []
    for _ in range(bench.rounds):
        bench.say(f"{template}: demand {demand}, {sessions} sessions in turn")
        rates = drain(bench, contenders, demand=demand, runs=_RUNS[template])
        shares.append(
            {name: rates[name, sessions].per_second / rates[name, 1].per_second for name in variants}
        )
    case = f"{ONE}, {sessions} sessions in turn, kept of one session"
    return make_row(W1, case, shares, FUNCTION, unit="x", demand=demand, through=THROUGH[FUNCTION])


def _times(rates: Sequence[Rate]) -> str:
    middle = sorted(rates, key=lambda rate: rate.per_second)[len(rates) // 2]
    refused = f", {middle.refused} refused" if middle.refused else ""
    return f"p50 {middle.p50_ms:.2f} ms, p99 {middle.p99_ms:.2f} ms{refused}"
