"""Divides a pass of maintenance into rounds, so that no tenant waits for the end of another's backlog."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from tenantfair.db import Database


def rounds(database: Database, listing: str, share: int, **params: Any) -> Iterator[dict[str, list[Any]]]:
    """Yield the next `share` items of each tenant, by scope key.

    The statement `listing` returns a scope key and an array of items for each tenant that is not in its
    parameter `known`. It runs before each round, so work that comes up meanwhile joins in. The pass ends with
    the backlogs that it found first, because a steady stream would never let it end.

    The items that the caller deletes from the end of a share come again in the next round.
    """
    backlogs: dict[str, list[Any]] = dict(database.rows(listing, {**params, "known": []}))
    first = set(backlogs)
    while first:
        shares = {key: items[:share] for key, items in backlogs.items()}
        yield shares
        backlogs = {key: rest for key, items in backlogs.items() if (rest := items[len(shares[key]) :])}
        if first := first & backlogs.keys():
            backlogs = dict(database.rows(listing, {**params, "known": list(backlogs)})) | backlogs
