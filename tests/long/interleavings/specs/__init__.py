"""The races, each in one or more cases named "race" or "race, variant"."""

from tests.long.interleavings.case import Case
from tests.long.interleavings.specs import claims, holders, limits, lives, parking

CASES: dict[str, Case] = {
    case.name: case for module in (claims, holders, lives, parking, limits) for case in module.CASES
}


def race_of(name: str) -> str:
    return name.partition(",")[0]
