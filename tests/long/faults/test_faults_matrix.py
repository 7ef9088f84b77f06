"""Every fault of the list is shown by something, or the list says why not."""

from __future__ import annotations

import re

from tests.long.faults import matrix
from tests.long.faults.points import POINTS
from tests.support.docs_pages import ROOT


def test_each_fault_is_shown_or_explained() -> None:
    for name, fault in matrix.FAULTS.items():
        assert matrix.scenarios_of(name) or fault.tests or fault.missing, name


def test_every_scenario_shows_a_fault_of_the_list() -> None:
    for unit, each in matrix.scenarios().items():
        assert each.faults, unit
        assert set(each.faults) <= matrix.FAULTS.keys(), unit


def test_every_point_is_struck_in_both_ways() -> None:
    assert {f"kill: {point}" for point in POINTS} == set(matrix.scenarios_of("kill"))
    assert {f"sigterm: {point}" for point in POINTS} == set(matrix.scenarios_of("sigterm"))


def test_the_tests_it_names_are_there() -> None:
    for node in matrix.tests():
        file, _, test = node.partition("::")
        source = (ROOT / file).read_text()
        assert not test or re.search(rf"^def {test}\(", source, re.MULTILINE), node
