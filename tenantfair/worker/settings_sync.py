"""Keeps the domain's limits at the newest settings that a live worker has (decision 0047)."""

from __future__ import annotations

import time
from typing import Final

from tenantfair.models.monitoring import SILENCE_LIMIT
from tenantfair.policy.boot import adopt_settings, standing
from tenantfair.worker.config import WorkerConfig, worker_log

# How long a running worker waits for one with newer settings to come back, before it writes its own.
_PATIENCE_SECONDS: Final = SILENCE_LIMIT.total_seconds()


class Limits:
    """Decides when a worker writes its settings to the policy of one database."""

    def __init__(self, config: WorkerConfig) -> None:
        self._log = worker_log(config.worker_id)
        self._alias = config.using
        self._settings = config.settings
        self._alone_since: float | None = None
        self._has_warned = False

    def write(self, *, may_go_back: bool) -> None:
        """Write the settings unless a live worker has newer ones.

        Without `may_go_back` they replace no newer ones at all, because their workers may only be silent.
        """
        found = standing(self._alias, self._settings)
        if found == "superseded" or (found == "older" and not may_go_back):
            self._warn()
        else:
            adopt_settings(self._alias, self._settings)

    def watch(self) -> None:
        """Write the settings if older ones have replaced them, or the workers with newer ones have gone."""
        # Reset first, so that a failed read, as in an outage, begins the wait anew.
        since, self._alone_since = self._alone_since or time.monotonic(), None
        found = standing(self._alias, self._settings)
        if found == "superseded":
            self._warn()
        elif found == "older" and time.monotonic() - since < _PATIENCE_SECONDS:
            self._alone_since = since
        elif found in ("older", "newer"):
            adopt_settings(self._alias, self._settings)
            self._has_warned = False
            self._log.info("settings_restored", "The database's limits follow this worker's settings again")

    def _warn(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            message = "Another worker has newer settings for the database. They hold until no worker has them"
            self._log.warning("settings_superseded", message)
