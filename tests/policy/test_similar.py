"""A mistyped tenant id is told from a real one, and the real one is suggested."""

import pytest

from tenantfair import policy
from tenantfair.models import Run
from tenantfair.policy import similar
from tenantfair.policy.similar import is_known, similar_tenants
from tests.support.factories import run_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.parametrize("state", ["queued", "waiting", "completed", "cancelled"])
def test_a_run_makes_a_tenant_known_and_an_override_does_not(state):
    policy.synchronize()
    policy.put_override("acme", 3)
    assert not is_known("acme")

    run_in(state)

    assert is_known("acme")
    assert not is_known("globex")
    assert not is_known(None)


def test_a_tenant_stays_known_when_its_runs_are_deleted():
    run_in("queued")
    Run.objects.all().delete()

    assert is_known("acme")


def test_case_accents_invisible_characters_and_typos_find_the_tenant():
    policy.synchronize()
    policy.put_override("acmee", 3)
    for tenant_id in ("acme", "Müller", "globex", None):
        run_in("queued", tenant_id=tenant_id)

    for typed in ("ACME", "ac\u200bme", "\u202eacme", "amce", "acm", "\u0430cme", "acmee"):
        assert similar_tenants(typed) == ["acme"], typed
    assert similar_tenants("muller") == ["Müller"]
    assert similar_tenants("initech") == []
    assert similar_tenants("acme") == []


def test_only_neighbours_of_the_spellings_are_searched(monkeypatch):
    monkeypatch.setattr(similar, "NEIGHBOURS", 1)
    for tenant_id in ("B", "acme", "b", "c", "d", "zacme"):
        run_in("queued", tenant_id=tenant_id)

    assert similar_tenants("ACME") == ["acme"]
