"""A claim touches a bounded number of pages. `test_plans_full_size.py` has all shapes at full size."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from psycopg import sql

from tests.claim.plans import (
    SHAPES,
    assert_bounded_with_any_statistics,
    claim_statement,
    measured,
    open_measured_domain,
)
from tests.support.claims import ClaimDomain


@pytest.fixture
def measured_domain(db: None) -> Iterator[ClaimDomain]:
    with open_measured_domain() as found:
        yield found


@pytest.mark.slow
@pytest.mark.parametrize("shape", ["deep queue", "higher priority"])
def test_pages_are_bounded_by_tenants_and_outcomes(measured_domain: ClaimDomain, shape: str) -> None:
    assert_bounded_with_any_statistics(measured_domain, SHAPES[shape], 20_000)


def test_an_old_snapshot_adds_no_page_to_the_lock_of_a_partition(measured_domain: ClaimDomain) -> None:
    """Each grant leaves a version of the row, and none can be removed while the snapshot is held."""
    measured_domain.queued("a", 2)
    caller = measured_domain.session()
    fresh = measured(caller, claim_statement(1))
    holder = measured_domain.session()
    holder.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    holder.execute("SELECT FROM tenantfair_policy")
    measured_domain.db.execute(
        "DO $$ BEGIN FOR n IN 1..3000 LOOP"
        " UPDATE tenantfair_partition SET admission_epoch = admission_epoch + 1; END LOOP; END $$"
    )
    held = measured(caller, claim_statement(1))
    holder.rollback()
    # The versions fill 26 pages.
    assert held - fresh <= 3


def test_the_outlook_of_a_member_does_not_read_the_other_members(measured_domain: ClaimDomain) -> None:
    measured_domain.group("parent", "a")
    measured_domain.queued("a")
    outlook = sql.SQL("SELECT * FROM tenantfair_outlook('a', now())")
    alone = measured(measured_domain.db, outlook)
    measured_domain.db.execute(
        "INSERT INTO tenantfair_partition (scope_key, group_key)"
        " SELECT repeat('m', 100) || n, 'parent' FROM generate_series(1, 2000) AS n"
    )
    # Each lookup passes one more level of its index.
    assert measured(measured_domain.db, outlook) - alone <= 10
