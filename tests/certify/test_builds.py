"""The certificate and the oracle both accept the shipped claim, and both refuse each broken build."""

import pytest

from tenantfair.certify import Rule
from tests.certify.builds import BUILDS
from tests.certify.scene import certified
from tests.spec import oracle, scenarios
from tests.spec.witness import DatabaseWitness
from tests.support.claims import open_claim_domain

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.parametrize("history", scenarios.SHORT)
def test_the_shipped_claim_is_accepted(history):
    with open_claim_domain() as domain:
        witness = DatabaseWitness(domain)
        certificate = certified(lambda: history(witness))
    assert certificate.violations == []
    assert certificate.holds
    assert certificate.waits == len(oracle.judge(witness.trace))


@pytest.mark.parametrize("build", BUILDS.values(), ids=BUILDS)
def test_a_broken_build_is_refused_by_the_rule_it_breaks(build):
    with open_claim_domain() as domain:
        domain.replace(build.definition)
        witness = DatabaseWitness(domain)
        certificate = certified(lambda: build.history(witness))
    assert build.rule in {violation.rule for violation in certificate.violations}
    assert not certificate.holds
    with pytest.raises(oracle.Refused) as refused:
        oracle.judge(witness.trace)
    assert refused.value.rule is build.oracle_rule


def test_a_wait_that_is_still_open_can_break_the_bound():
    with open_claim_domain() as domain:
        domain.replace(BUILDS["the cursor does not move"].definition)
        certificate = certified(lambda: scenarios.backlog(DatabaseWitness(domain)))
    breaches = {each.scope: each.detail for each in certificate.violations if each.rule is Rule.BOUND}
    assert breaches == dict.fromkeys("bc", "8 of 1 grants, 8 of 8 outcomes, 9 of 2 calls")
