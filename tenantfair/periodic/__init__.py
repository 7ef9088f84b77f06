"""Fires the entries of `TENANTFAIR["PERIODIC"]` and the rows of `PeriodicTask` (decision 0038).

Runs are enqueued in the transaction that records their tick, so each tenant gets a tick at most once.
"""

from __future__ import annotations

from datetime import datetime

from tenantfair.db import Database
from tenantfair.periodic.from_rows import RowTicker
from tenantfair.periodic.from_settings import SettingsTicker

__all__ = ["RowTicker", "SettingsTicker", "fire_due"]


def fire_due(*, using: str, now: datetime | None = None) -> None:
    """Fire every tick that is due at the aware time `now`, or by the database's clock, in this thread."""
    now = now or Database(using).now()
    for ticker in (SettingsTicker(using), RowTicker(using)):
        while ticker.fire(now) == 0:
            pass
