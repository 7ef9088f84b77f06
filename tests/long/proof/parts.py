"""The parts of the proof, in the order of the table."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Part:
    """`module` has `rows(*, quick, done)`. A part that is `alone` keeps both cores busy, or measures time."""

    name: str
    module: str
    alone: bool = True
    in_quick: bool = True


PARTS = {
    part.name: part
    for part in (
        # The longest of those that run two at a time come first.
        Part("schedules", "tests.long.interleavings.proof", alone=False),
        Part("faults", "tests.long.faults.proof", alone=False),
        Part("oracle", "tests.long.proof.oracle", alone=False),
        Part("cases", "tests.long.proof.cases", alone=False),
        Part("certificate", "tests.long.proof.certificate", alone=False),
        Part("shares", "tests.long.proof.shares", alone=False, in_quick=False),
        Part("scale", "tests.long.proof.scale", alone=False, in_quick=False),
        Part("mutants", "tests.long.mutants.proof", alone=False, in_quick=False),
        Part("model", "tests.long.proof.model"),
        Part("explain", "tests.long.proof.explain"),
        Part("leases", "tests.long.proof.leases"),
        Part("machine", "tests.long.proof.machine"),
        Part("soak", "tests.long.faults.soak"),
    )
}
