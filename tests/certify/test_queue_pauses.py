"""The certificate knows a tenant's pause in one queue."""

import pytest
from psycopg.types.json import Jsonb

from tenantfair.certify import Rule
from tenantfair.sql import manifest
from tests.certify.scene import certified, claim

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


def pause(domain):
    domain.options("a", queue_pauses=Jsonb({"sync": {"until": "infinity"}}))


def test_a_tenant_that_is_paused_in_its_queue_is_not_passed_over(domain):
    domain.queued("a", queue_name="sync")
    domain.queued("b", 20, queue_name="sync")

    def play():
        pause(domain)
        for _ in range(10):
            claim(domain, 1)

    certificate = certified(play)

    assert certificate.calls
    assert certificate.violations == []


def test_a_claim_that_ignores_the_pause_is_caught(domain):
    for queue in ("sync", "mail"):
        domain.queued("a", queue_name=queue)
    pause(domain)
    definition = manifest.functions()["tenantfair_queue_head"].definition
    domain.replace(definition.replace("tenantfair_resumes_at(p_pauses,", "tenantfair_resumes_at(NULL,"))

    assert {each.rule for each in certified(lambda: claim(domain, 2)).violations} == {Rule.PAUSE}
