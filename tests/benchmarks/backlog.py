"""W5: the price of one claim at 10,000, 100,000 and a million ready runs, of one and of 1,000 tenants."""

from __future__ import annotations

import statistics
import time

from tests.benchmarks import seeds, site
from tests.benchmarks.bench import Bench
from tests.benchmarks.claimers import FACADE, FUNCTION, THROUGH, VARIANTS, claimer
from tests.benchmarks.rows import Sample, at_most, make_row

SIZES = (10_000, 100_000, 1_000_000)

_CALLS = 30
# A sample takes a tenth of a second, so a round can afford several of each size.
_TURNS = 5
_FLAT = 1.3
_OF_THE_FLOOR = 3.0


def run_w5(bench: Bench, sizes: tuple[int, ...] = SIZES) -> None:
    for tenants in (1, 1_000):
        case = "one tenant" if tenants == 1 else f"{tenants:,} tenants"
        bench.say(f"W5: {case}")
        by_size = _samples(bench, tenants, sizes)
        smallest = by_size[sizes[0]]
        for size, samples in by_size.items():
            growth = [
                {name: found[name] / first[name] for name in VARIANTS}
                for found, first in zip(samples, smallest, strict=True)
            ]
            for variant in (FUNCTION, FACADE):
                common = {"demand": 1, "through": THROUGH[variant]}
                target = at_most(_OF_THE_FLOOR, "ratio")
                bench.add(
                    make_row(
                        "W5", f"{size:,} ready, {case}", samples, variant, unit="ms", target=target, **common
                    )
                )
                if size != sizes[0]:
                    name = f"{size:,} ready, {case}: against {sizes[0]:,}"
                    target = at_most(_FLAT)
                    bench.add(make_row("W5", name, growth, variant, unit="x", target=target, **common))


def _samples(bench: Bench, tenants: int, sizes: tuple[int, ...]) -> dict[int, list[Sample]]:
    """Samples by size. The sizes take turns: a machine that slows down must not look like a cost of size."""
    samples: dict[int, list[Sample]] = {size: [] for size in sizes}
    names = {
        size: seeds.make(bench.databases, f"seed_w5_{size}", seeds.many_tenants(tenants, size // tenants))
        for size in sizes
    }
    try:
        for _ in range(bench.rounds * _TURNS):
            for size, name in names.items():
                samples[size].append(_alternated(bench.databases.url(name)))
        return samples
    finally:
        site.leave()
        for name in names.values():
            bench.databases.drop(name)


def _alternated(url: str) -> dict[str, float]:
    """Medians in ms of calls that take turns, so that a pause of the machine meets all variants alike."""
    claims = {variant: claimer(variant, url, 1) for variant in VARIANTS}
    for claim in claims.values():
        claim()
    times: dict[str, list[float]] = {variant: [] for variant in claims}
    for _ in range(_CALLS):
        for variant, claim in claims.items():
            start = time.perf_counter()
            if not claim():
                raise RuntimeError("nothing was claimed: the rounds have used the backlog up")
            times[variant].append(time.perf_counter() - start)
    return {variant: statistics.median(found) * 1e3 for variant, found in times.items()}
