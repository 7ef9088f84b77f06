"""A larger sample of the state machine, and broken builds that it has to find.

TENANTFAIR_MACHINES says how many machines are run, TENANTFAIR_MACHINE_STEPS how many steps each makes, and
TENANTFAIR_MACHINE_SEED which ones. A failure prints the steps that lead to it.
"""

from __future__ import annotations

import os

import pytest
from django.db import DatabaseError
from hypothesis import Phase

from tenantfair.sql import load
from tests.support.claims import connect
from tests.support.state_machine.machine import run_machines

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

MACHINES = int(os.environ.get("TENANTFAIR_MACHINES", "12"))
STEPS = int(os.environ.get("TENANTFAIR_MACHINE_STEPS", "50"))
SEED = int(os.environ.get("TENANTFAIR_MACHINE_SEED", "100"))


def test_domain_is_as_predicted_after_every_step() -> None:
    assert run_machines(MACHINES, STEPS, SEED) > STEPS


def assert_is_found() -> None:
    # By the machine, or by a constraint that the domain still has.
    with pytest.raises((AssertionError, DatabaseError)):
        run_machines(60, 50, 0, phases=[Phase.generate])


def test_completion_without_its_fence_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    fence = "AND run.claim_token IS NOT DISTINCT FROM outcome.claim_token"
    assert fence in load("complete_runs")
    monkeypatch.setattr("tenantfair.db.database.statement", lambda name: load(name).replace(fence, ""))
    assert_is_found()


def test_write_without_its_nudge_is_found() -> None:
    with connect() as session:
        session.execute("ALTER TABLE tenantfair_run DISABLE TRIGGER tenantfair_run_changed")
        try:
            assert_is_found()
        finally:
            session.execute("ALTER TABLE tenantfair_run ENABLE TRIGGER tenantfair_run_changed")
