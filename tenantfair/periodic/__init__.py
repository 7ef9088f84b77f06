"""Fires the entries of `TENANTFAIR["PERIODIC"]` and the rows of `PeriodicTask` (decision 0038).

A tick is recorded and its runs are enqueued in one transaction, so it fires once or not at all.
"""

from __future__ import annotations

from datetime import datetime

from tenantfair.periodic.from_rows import RowTicker
from tenantfair.periodic.from_settings import SettingsTicker

__all__ = ["RowTicker", "SettingsTicker", "fire_due"]


def fire_due(*, using: str, now: datetime | None = None) -> None:
    """Fire every tick that is due at the aware time `now`, or by the database's clock, in this thread."""
    SettingsTicker(using).fire(now)
    rows = RowTicker(using)
    while rows.fire(now) == 0:
        pass
