"""Lists this thread's connection objects, while tasks in other threads may add or remove aliases."""

from __future__ import annotations

from copy import copy
from typing import Any

from django.db import connections


def own_connections() -> list[Any]:
    """Return what `connections.all(initialized_only=True)` does, which fails if the aliases change."""
    handler = copy(connections)  # it shares the connection objects
    handler.settings = connections.settings.copy()
    return list(handler.all(initialized_only=True))
