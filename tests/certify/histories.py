"""Random histories under the judges of fairness. Each function returns how many waits were judged."""

from collections import Counter

from tenantfair.certify import Reason
from tests.certify.scene import certified
from tests.spec import oracle
from tests.spec.scenarios import random_history
from tests.spec.witness import DatabaseWitness, ModelWitness
from tests.support.claims import open_claim_domain

CALLS = 60


def judge_model(seed):
    witness = ModelWitness()
    random_history(witness, seed, calls=CALLS, locks=bool(seed % 2))
    return len(oracle.judge(witness.trace))


def judge_database(seed):
    """Both judges accept the claim, and the certificate has each served wait with the oracle's counts."""
    locks = bool(seed % 2)
    with open_claim_domain() as domain:
        witness = DatabaseWitness(domain)
        certificate = certified(
            lambda: random_history(witness, seed, calls=CALLS, locks=locks), failures=1000 * locks
        )
    oracle.judge(witness.trace)
    # A call during a pause of the domain writes nothing, so for the certificate the waits go on across it.
    waits = oracle.judge(call for call in witness.trace if not call.before.paused)
    assert certificate.violations == [], certificate.violations
    assert certificate.ineligible.keys() <= {Reason.OPEN}, certificate.ineligible
    served = Counter((wait.scope, *wait.seen) for wait in waits if wait.is_served)
    unknown = served - Counter((window.scope, *window.seen) for window in certificate.windows)
    assert not unknown, unknown
    return certificate.judged
