"""Without `using=`, the functions for leases cover every database."""

from contextlib import ExitStack
from datetime import timedelta

import pytest

from tenantfair import leases, policy
from tenantfair.db import wakeups
from tenantfair.exceptions import DatabasesUnavailable
from tenantfair.models import AuditEntry
from tests.support.db.many_databases import down
from tests.support.factories import LONG_AGO, RunFactory

pytestmark = pytest.mark.django_db(transaction=True)


def test_one_limit_and_all_gates_hold_for_the_databases_together(east):
    ids = []
    for day, alias in enumerate([east, "default", east, "default"]):
        run = RunFactory.build(claimed=True, claimed_at=LONG_AGO + timedelta(days=day))
        run.save(using=alias)
        ids.append(run.run_id)
    assert [each.run_id for each in leases.stale(3)] == ids[:3]
    assert (leases.count_stale(), leases.count_stale(3), leases.count_stale(using=east)) == (4, 3, 2)

    policy.put_reaper(enabled=True, dry_run_only=False, using="default")
    assert leases.reap("ann").reason == "reaper_disabled"
    policy.put_reaper(enabled=True, dry_run_only=False)

    assert {each.run_id for each in leases.reap("ann", 3).actions} == set(ids[:3])
    assert [each.run_id for each in leases.stale()] == ids[3:]
    assert AuditEntry.objects.using(east).get(action="reap").before == {"expired": 2}


def test_a_reap_that_a_database_stops_names_the_databases_that_it_has_changed(east, monkeypatch):
    policy.put_reaper(enabled=True, dry_run_only=False)
    for alias in ("default", east):
        RunFactory.build(claimed=True).save(using=alias)

    with down(east), pytest.raises(DatabasesUnavailable) as at_the_start:
        leases.reap("ann")
    assert (at_the_start.value.done, leases.count_stale()) == ([], 2)

    with ExitStack() as outage:
        monkeypatch.setattr(wakeups, "request", lambda _: outage.enter_context(down(east)))
        with pytest.raises(DatabasesUnavailable) as halfway:
            leases.reap("ann")
    assert (halfway.value.done, leases.count_stale()) == (["default"], 1)
