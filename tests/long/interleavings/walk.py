"""What a walk over schedules saw, and how a failing schedule prints itself."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass
class Walk:
    """What a walk saw. `keys` are the distinct schedules."""

    keys: set[str] = field(default_factory=set)
    failures: list[Failure] = field(default_factory=list)
    played: int = 0

    def __iadd__(self, other: Walk) -> Walk:
        self.keys |= other.keys
        self.failures += other.failures
        self.played += other.played
        return self


@dataclass(frozen=True)
class Failure:
    case: str
    order: str
    arguments: str
    problems: tuple[str, ...]

    def as_test(self) -> str:
        """Return the source of a test that plays this very schedule."""
        name = "".join(letter if letter.isalnum() else "_" for letter in self.case.lower())
        problems = "".join(f"    # {problem}\n" for problem in self.problems)
        call = f'Explorer(stage, CASES["{self.case}"], dict({self.arguments})).replay("{self.order}")'
        return f"def test_schedule_of_{name}(stage):\n{problems}    assert {call}.problems == []\n"
