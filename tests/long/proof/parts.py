"""The parts of the proof, in the order of the table."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from tests.long.proof import cases


@dataclass(frozen=True)
class Part:
    """`module` has `rows(*, quick, done)`. A part that is `alone` keeps both cores busy, or measures time.

    The `plain` units only run tests as `.ci/run` or the release check's variants do, at the same size.
    """

    name: str
    module: str
    alone: bool = True
    in_quick: bool = True
    plain: tuple[str, ...] = ()


PARTS = {
    part.name: part
    for part in (
        # The longest of those that run two at a time come first.
        Part("schedules", "tests.long.interleavings.proof", alone=False),
        Part("faults", "tests.long.faults.proof", alone=False, plain=("by tests",)),
        Part("mutants", "tests.long.mutants.proof", alone=False, in_quick=False),
        Part("shares", "tests.long.proof.shares", alone=False, in_quick=False),
        Part("scale", "tests.long.proof.scale", alone=False, in_quick=False),
        Part("certificate", "tests.long.proof.certificate", alone=False, plain=("builds", "races")),
        Part("oracle", "tests.long.proof.oracle", alone=False, plain=("forgeries",)),
        Part(
            "cases",
            "tests.long.proof.cases",
            alone=False,
            plain=tuple(Path(path).stem for path in cases.FILES),
        ),
        Part("model", "tests.long.proof.model"),
        Part("explain", "tests.long.proof.explain"),
        Part("leases", "tests.long.proof.leases"),
        Part("machine", "tests.long.proof.machine"),
        Part("soak", "tests.long.faults.soak"),
    )
}
