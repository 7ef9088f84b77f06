"""Reaches this thread's connection objects, while tasks in other threads may add or remove aliases."""

from __future__ import annotations

from typing import Any

from django.db import connections
from django.db.utils import ConnectionHandler


def connections_now() -> ConnectionHandler:
    """Return `connections` with the aliases of this moment. Django's loops fail if the aliases change."""
    # A shallow copy, which shares the connection objects. `copy()` would cost an empty task a tenth more.
    handler = object.__new__(type(connections))
    # A project's own mapping is read key by key, while another thread may remove one.
    aliases = connections.settings
    found = {alias: each for alias in list(aliases) if (each := aliases.get(alias)) is not None}
    vars(handler).update(vars(connections), settings=found)
    return handler


def own_connections() -> list[Any]:
    """Return the connection objects that this thread has created."""
    return list(connections_now().all(initialized_only=True))


def close_own_connections() -> None:
    connections_now().close_all()
