"""Where a router refuses the app, its migrations do nothing, even inside a transaction.

django-tenants runs every app's migrations on a new tenant's schema, in the transaction that saves the tenant.
"""

from __future__ import annotations

import pytest
from django.db import connection
from django.db.migrations.loader import MigrationLoader

from tenantfair import schema

pytestmark = pytest.mark.django_db

ALL = "0000_all_fits_0033"


class RefusingRouter:
    def allow_migrate(self, db: str, app_label: str, **hints: object) -> bool:
        return app_label != "tenantfair"


def run_migration(name: str, direction: str) -> list[str]:
    """Call `apply` or `unapply` in the test's transaction, and return the statements that it would run."""
    loader, key = MigrationLoader(None, replace_migrations=False), ("tenantfair", name)
    with connection.schema_editor(collect_sql=True, atomic=False) as editor:
        getattr(loader.graph.nodes[key], direction)(loader.project_state(key, at_end=False), editor)
    return editor.collected_sql


@pytest.mark.parametrize(
    ("name", "direction"),
    [
        *((name, "apply") for name in (ALL, *schema.shipped_migrations())),
        *((name, "unapply") for name in (ALL, schema.shipped_migrations()[-1])),
    ],
)
def test_a_refused_migration_runs_no_statement(settings, name: str, direction: str) -> None:
    settings.DATABASE_ROUTERS = [RefusingRouter()]

    assert run_migration(name, direction) == []


def test_an_allowed_index_is_built_plainly_inside_a_transaction():
    (statement,) = run_migration("0003_fixtures", "apply")

    assert statement.startswith('CREATE INDEX "tenantfair_run_unsuccessful"')
