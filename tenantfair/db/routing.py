"""Keeps this app's tables off databases other than PostgreSQL."""

from __future__ import annotations

from typing import Any

from django.db import connections, router


def restrict_to_postgresql() -> None:
    """Make Django's router refuse this app's tables on other databases, whatever the project's routers say.

    Migration operations, `flush`, `dumpdata`, `loaddata` and the model checks all ask `allow_migrate()`, so
    they skip the app there. This wraps the method because a router added to the list would be lost whenever a
    test overrides DATABASE_ROUTERS.
    """
    ask_the_project = router.allow_migrate

    def allow_migrate(db: str, app_label: str, **hints: Any) -> bool:
        if app_label == "tenantfair" and db in connections and connections[db].vendor != "postgresql":
            return False
        return bool(ask_the_project(db, app_label, **hints))

    router.allow_migrate = allow_migrate  # type: ignore[method-assign]
