"""The mutants as a part of the proof: one unit each."""

from __future__ import annotations

from collections.abc import Iterator

from tests.long.mutants.catalog import MUTANTS
from tests.long.mutants.judge import verdicts
from tests.long.proof.record import Row

PART = "mutants"
WHAT = "broken safety rules, each noticed by its test"


def rows(*, quick: bool, done: frozenset[str]) -> Iterator[Row]:
    """Yield the verdict on every mutant that is not `done`; `quick` takes every tenth."""
    chosen = [mutant for mutant in MUTANTS[:: 10 if quick else 1] if mutant.name not in done]
    if not chosen:
        return
    for mutant, outcome, detail, seconds in verdicts(chosen):
        note = "" if outcome == "killed" else f"{outcome}: {detail or mutant.rule}"
        yield Row(PART, mutant.name, WHAT, 1, 1, "", int(outcome != "killed"), seconds, note)
