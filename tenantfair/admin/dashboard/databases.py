"""The dashboard's line for each database, and the other databases' share of the banner."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from django.utils.translation import gettext as _

from tenantfair import databases
from tenantfair.admin.dashboard.alerts import Alert
from tenantfair.admin.figures import Tile
from tenantfair.admin.shown import on_others, shown_database, with_database

Parts = dict[str, Any]


class Line(NamedTuple):
    """One database. One that is down has no tiles."""

    alias: str
    url: str
    is_up: bool
    tiles: Sequence[Tile]
    alerts: Sequence[Alert]

    @property
    def problems(self) -> int:
        """How many of its alerts need action."""
        return sum(alert.level == "error" for alert in self.alerts)


def of_all(shown: Parts, read_summary: Callable[[], Parts], url: str) -> Parts:
    """Return the lines, and the alerts of all databases with the errors first."""
    found = {**on_others(read_summary), shown_database(): shown}
    lines = [_line(alias, found[alias], with_database(url, alias)) for alias in databases.aliases()]
    alerts = [alert._replace(database=line.alias) for line in lines for alert in line.alerts]
    return {
        "databases": lines,
        "database_columns": max(([tile.label for tile in line.tiles] for line in lines), key=len),
        "alerts": sorted(alerts, key=lambda alert: alert.level != "error"),
    }


def _line(alias: str, parts: Parts | None, url: str) -> Line:
    if parts is None:
        detail = _("It is down, too slow, or its tables cannot be read.")
        alert = Alert("database_down", "error", _("This database does not answer."), detail, "", "")
        return Line(alias, url, False, (), [alert])
    return Line(alias, url, True, parts.get("tiles", ()), parts["alerts"])
