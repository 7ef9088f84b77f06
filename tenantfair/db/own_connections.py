"""Lists this thread's connection objects, while tasks in other threads may add or remove aliases."""

from __future__ import annotations

from typing import Any

from django.db import connections


def own_connections() -> list[Any]:
    """Return what `connections.all(initialized_only=True)` does, which fails if the aliases change."""
    own = connections._connections  # type: ignore[attr-defined]
    return [getattr(own, alias) for alias in list(connections.settings) if hasattr(own, alias)]
