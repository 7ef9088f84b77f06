"""Keeps this app's tables off databases other than PostgreSQL, and out of query caches.

A query cache cannot see what SQL functions and triggers write.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any

from django.apps import apps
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


def exempt_from_cachalot() -> None:
    """Mark this app's tables as uncachable in django-cachalot, also after it reloads its settings."""
    if not apps.is_installed("cachalot"):
        return
    config = import_module("cachalot.settings").cachalot_settings
    convert = config.converters["CACHALOT_UNCACHABLE_TABLES"]
    ours = {model._meta.db_table for model in apps.get_app_config("tenantfair").get_models()}
    config.converters["CACHALOT_UNCACHABLE_TABLES"] = lambda tables: frozenset({*convert(tables), *ours})
    # cachalot may have loaded its settings already.
    config.CACHALOT_UNCACHABLE_TABLES = frozenset({*config.CACHALOT_UNCACHABLE_TABLES, *ours})


def cached_by_cacheops() -> list[str]:
    """Return the labels of this app's models whose queries django-cacheops caches without being asked."""
    if not apps.is_installed("cacheops"):
        return []
    profile_of = import_module("cacheops.conf").model_profile
    models = apps.get_app_config("tenantfair").get_models()
    return [model._meta.label for model in models if (profile_of(model) or {}).get("ops")]
