"""A database of 0.1.0 migrates whole."""

import json
from collections import Counter

import pytest
from django.db import connections

from tenantfair import claim, doctor, policy, schema
from tests.install.sites import running_site
from tests.support.db.domains import migrate, scratch_alias, scratch_domain
from tests.support.db.snapshot import dump

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

SCHEMA = "tf_upgrade"
STATES = {
    "queued",
    "ready",
    "claimed",
    "scheduled",
    "waiting",
    "poisoned",
    "completed",
    "failed",
    "cancelled",
}


@pytest.fixture
def alias():
    with scratch_alias(SCHEMA) as alias:
        yield alias


@pytest.fixture
def old(tmp_path, alias):
    """Return a function that calls a function of the site in one long-lived process of 0.1.0."""
    with running_site("site_0_1_0", tmp_path / "old", "0.1.0", default=alias) as call:
        call("install")
        yield call


def query(alias, statement):
    with connections[alias].cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall()


def rows(alias, like=None):
    """Return the rows of the models' tables; only the columns that `like` has, if it is given."""
    tables = {}
    for table in ("policy", "partition", "schedule", "run"):
        stored = query(alias, f"SELECT to_jsonb(t)::text FROM tenantfair_{table} AS t ORDER BY t")
        tables[table] = [json.loads(row) for (row,) in stored]
        if like:
            tables[table] = [{name: row[name] for name in like[table][0]} for row in tables[table]]
    return tables


def objects(alias):
    """Return the app's part of the schema, without the policy row."""
    parts = dump(alias).strip().split("\n\n\n")
    return [part for part in parts if "tenantfair_" in part and not part.startswith("-- ROW")]


def awake(alias):
    return {scope for (scope,) in query(alias, "SELECT scope_key FROM tenantfair_nudge")}


def test_a_database_with_runs_in_every_state_migrates_whole(old, alias):
    assert set(old("populate")) == STATES
    released_rows = rows(alias)
    with scratch_domain("tf_fresh") as fresh:
        fresh_objects = objects(fresh)

    migrate(alias)

    assert objects(alias) == fresh_objects
    assert rows(alias, like=released_rows) == released_rows
    assert schema.problems(alias) == []
    assert claim.sweep(using=alias).lost == 0
    of_the_runs = {"stalled", "claim_expired", "task_unknown"}
    assert {finding.id for finding in doctor.examine(alias).findings} <= of_the_runs
    batch = claim.claim_due(100, using=alias)
    assert Counter((lease.tenant_id, lease.work_class) for lease in batch.leases) == {
        ("queued", "queued_ready"): 10,
        ("ready", "admitted_ready"): 1,
        ("expired", "expired"): 1,
        (None, "queued_ready"): 1,
    }
    assert awake(alias) == set()
    policy.put_override("full", 2, using=alias)
    assert [lease.tenant_id for lease in claim.claim_due(100, using=alias).leases] == ["full"]
