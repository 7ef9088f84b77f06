"""The demo and the replay fail for a broken rule and for too little evidence."""

import pytest

from example_project.demo.certificate import Verdicts

BROKEN = {"meaning": "the cap holds", "detail": "9 of 8", "scope": "noisy"}


def certificate(judged, waits, *violations):
    return {
        "calls": 7,
        "judged": judged,
        "waits": waits,
        "violations": violations,
        "violation_count": len(violations),
    }


@pytest.mark.parametrize(
    ("documents", "failures"),
    [
        ([certificate(95, 100)], []),
        ([certificate(94, 100)], ["less than 95% of the waits were judged"]),
        ([certificate(19, 19)], ["fewer than 20 waits were judged"]),
        ([], ["fewer than 20 waits were judged"]),
        ([certificate(50, 50), certificate(50, 50, BROKEN)], ["the cap holds: 9 of 8 (noisy)"]),
    ],
)
def test_failures(documents, failures):
    assert Verdicts(documents).failures(at_least=20) == failures


def test_the_summary_adds_up_the_recordings_and_counts_violations():
    summary = Verdicts([certificate(900, 1000), certificate(1000, 1000, BROKEN)]).summary()

    assert (
        summary == "tenantfair_certify checked 1,900 of the 2,000 times that a tenant waited for its turn."
        "\nViolations: 1."
    )
