"""The page on the claim names real functions, and its example does what its tables say."""

import re

import pytest

from tenantfair.sql import manifest
from tests.support.claims import open_claim_domain
from tests.support.docs_pages import INTERNALS

PAGE = (INTERNALS / "claim.md").read_text()
EXAMPLE = PAGE.partition("## An example")[2].partition("\n## ")[0]


def rows_of(first_heading):
    table = EXAMPLE.partition(f"| {first_heading} |")[2].partition("\n\n")[0]
    return [line.strip("| ").split(" | ") for line in table.splitlines()[2:]]


def number_after(words):
    return int(re.search(rf"{words} (\d+)", EXAMPLE)[1])


@pytest.mark.django_db
def test_the_example_has_these_visits():
    with open_claim_domain() as domain:
        domain.options(share="slots")
        for _, tenant, live, queued, _ in rows_of("position"):
            domain.claimed(tenant, int(live))
            domain.queued(tenant, int(queued))
        ring = [0, *sorted(domain.positions().values())]
        domain.policy(cursor=ring[number_after("is at position")])
        assert domain.awake() == {row[1] for row in rows_of("position") if row[-1] == "yes"}

        found = domain.claim(number_after("a demand of"), reserve=number_after("of which"))

        assert rows_of("visit") == [
            [
                str(row.visit_ordinal),
                row.scope_key,
                str(row.outcome_count),
                str(ring.index(row.cursor_after)),
                "yes" if row.scope_key in domain.awake() else "no",
            ]
            for row in found.inspections
        ]
        assert f"ends as `{found.call.disposition}`" in EXAMPLE


def test_every_function_is_current():
    named = set(re.findall(r"tenantfair_\w+", PAGE + (INTERNALS / "claim-details.md").read_text()))

    assert named - manifest.functions().keys() == {"tenantfair_call", "tenantfair_era"}
