"""A new column of the run table reaches the claim's statement without a new SQL function."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from django.db import connection

from tenantfair.claim import Engine, claim_due
from tenantfair.claim.engines import Legacy, TenantFair
from tenantfair.sql import load, manifest
from tests.support.claims import NOW, ClaimDomain, open_claim_domain
from tests.support.db.rows import result
from tests.support.db.threads import in_django_thread, until_someone_waits_for

pytestmark = pytest.mark.django_db(transaction=True)

ADD_COLUMN = "ALTER TABLE tenantfair_run ADD COLUMN colour text NOT NULL DEFAULT 'red'"


@pytest.fixture
def flushed_domain(transactional_db: None) -> Iterator[ClaimDomain]:
    with open_claim_domain() as domain:
        try:
            yield domain
        finally:
            domain.db.execute("ALTER TABLE tenantfair_run DROP COLUMN IF EXISTS colour")


@pytest.fixture(params=[TenantFair, Legacy], ids=["tenant_fair", "legacy"])
def engine(request: pytest.FixtureRequest, flushed_domain: ClaimDomain) -> Engine:
    if request.param is Legacy:
        flushed_domain.pristine()
    return request.param()


def test_the_statement_can_select_a_new_column(
    flushed_domain: ClaimDomain, engine: Engine, monkeypatch: pytest.MonkeyPatch
) -> None:
    *_, blue = flushed_domain.queued("a", 3)
    # The functions make their plans before the column exists.
    assert len(claim_due(1, engine=engine, now=NOW).leases) == 1
    flushed_domain.db.execute(ADD_COLUMN)
    flushed_domain.change(blue, colour="blue")

    monkeypatch.setattr(
        "tenantfair.claim.engines.load",
        lambda name: load(name).replace(".trace_context,", ".colour AS trace_context,"),
    )

    assert [lease.trace_context for lease in claim_due(2, engine=engine, now=NOW).leases] == ["red", "blue"]


def test_a_prepared_claim_survives_a_new_and_a_dropped_column(
    flushed_domain: ClaimDomain, engine: Engine, monkeypatch: pytest.MonkeyPatch
) -> None:
    flushed_domain.queued("a", 3, priority=7)
    connection.ensure_connection()
    monkeypatch.setattr(connection.connection, "prepare_threshold", 0)

    leases = list(claim_due(1, engine=engine, now=NOW).leases)
    for change in (ADD_COLUMN, "ALTER TABLE tenantfair_run DROP COLUMN colour"):
        flushed_domain.db.execute(change)
        leases += claim_due(1, engine=engine, now=NOW).leases

    assert [lease.priority for lease in leases] == [7, 7, 7]
    prepared = "SELECT generic_plans + custom_plans FROM pg_prepared_statements WHERE statement ~ 'row_kind'"
    assert connection.connection.execute(prepared, prepare=False).fetchall() == [(3,)]
    connection.close()


def test_a_claim_that_waits_for_the_new_column_succeeds(flushed_domain: ClaimDomain) -> None:
    flushed_domain.queued("a", priority=7)
    # Without the claim's 250 ms limit on waits, so that the commit below always comes in time.
    shipped = manifest.functions()["tenantfair_claim_queues"].definition
    flushed_domain.replace(shipped.replace("'250ms'", "'0'"))
    migration = flushed_domain.session()

    with migration.transaction():
        migration.execute(ADD_COLUMN)
        claiming = in_django_thread(lambda: claim_due(1, now=NOW))
        until_someone_waits_for(migration, flushed_domain.db)

    assert [lease.priority for lease in result(claiming).leases] == [7]
