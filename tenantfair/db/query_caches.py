"""Keeps this app's tables out of query caches, which cannot see what SQL functions and triggers write."""

from __future__ import annotations

from collections.abc import Iterable
from importlib import import_module

from django.apps import apps


def exempt_from_cachalot() -> None:
    """Mark this app's tables as uncachable in django-cachalot, also after it reloads its settings."""
    if not apps.is_installed("cachalot"):
        return
    config = import_module("cachalot.settings").cachalot_settings
    convert = config.converters["CACHALOT_UNCACHABLE_TABLES"]
    ours = {model._meta.db_table for model in apps.get_app_config("tenantfair").get_models()}

    def with_ours(tables: Iterable[str]) -> frozenset[str]:
        return frozenset({*convert(tables), *ours})

    config.converters["CACHALOT_UNCACHABLE_TABLES"] = with_ours
    # cachalot may have loaded its settings already.
    config.CACHALOT_UNCACHABLE_TABLES = frozenset({*config.CACHALOT_UNCACHABLE_TABLES, *ours})


def cached_by_cacheops() -> list[str]:
    """Return the labels of this app's models whose queries django-cacheops caches without being asked."""
    if not apps.is_installed("cacheops"):
        return []
    profile_of = import_module("cacheops.conf").model_profile
    models = apps.get_app_config("tenantfair").get_models()
    return [model._meta.label for model in models if (profile_of(model) or {}).get("ops")]
