"""Checks of settings that depend on a worker's own options, which `manage.py check` does not know."""

from __future__ import annotations

import logging
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections

from tenantfair.core.values import queue_problem
from tenantfair.db import Database
from tenantfair.exceptions import ConfigurationError
from tenantfair.telemetry.logs import EventLog
from tenantfair.worker.config import WorkerConfig

log = EventLog(logging.getLogger("tenantfair.worker"))

# Dispatcher, completer, heartbeat, listener, maintenance, reporter and watchdog.
_OWN_CONNECTIONS: Final = 7


def check_pools(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` when tasks would wait for a connection of Django's pool; connects nothing.

    Only a warning for an alias that is neither the default nor the runs': tasks may never use it.
    """
    for alias, database in connections.settings.items():
        if not database["OPTIONS"].get("pool") or (problem := _pool_problem(alias, config)) is None:
            continue
        if alias in (*config.aliases, DEFAULT_DB_ALIAS):
            raise ConfigurationError(problem)
        _warn(config, problem)


def _pool_problem(alias: str, config: WorkerConfig) -> str | None:
    connection: Any = connections[alias]
    try:
        pool = getattr(connection, "pool", None)
    except (ImproperlyConfigured, TypeError, ValueError) as error:
        return f"the connection pool of database {alias!r} cannot be created: {error}"
    if pool is None or pool.max_size >= config.concurrency:
        return None
    return (
        f"the connection pool of database {alias!r} holds at most {pool.max_size} connections, but"
        f" {config.concurrency} tasks run at once and would time out waiting for one. Set"
        f" DATABASES[{alias!r}]['OPTIONS']['pool'] = {{'max_size': {config.concurrency}}},"
        f" or start the worker with --concurrency {pool.max_size}"
    )


def check_queues(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` if the engine cannot serve single queues; warn of a name that looks wrong.

    An unknown name is not refused: a queue that was removed from QUEUES may still have runs to finish.
    """
    if config.queues is None:
        return
    if config.settings.engine != "tenant_fair":
        raise ConfigurationError(
            'the legacy engine serves all queues: set TENANTFAIR["ENGINE"] = "tenant_fair",'
            " or leave out --queue"
        )
    for name in config.queues:
        if problem := queue_problem(name):
            _warn(config, problem)


def check_reserve(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` for a reserve that would have no effect or leave no thread to lend."""
    if not config.reserve:
        return
    if config.settings.engine != "tenant_fair" or config.settings.share != "slots":
        raise ConfigurationError(
            "--reserve keeps threads from tenants above their share, so it needs"
            ' TENANTFAIR["SHARE"] = "slots" and the engine "tenant_fair"'
        )
    if config.reserve >= config.concurrency:
        raise ConfigurationError(
            f"--reserve {config.reserve} must be below the concurrency, which is {config.concurrency}"
        )


def check_rights(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` with the GRANT statements that the role lacks on the claim's own tables."""
    if grants := [grant for (grant,) in Database(config.using).rows("missing_grants")]:
        raise ConfigurationError(
            f"the database role lacks rights that a claim needs. Run as the tables' owner: {' '.join(grants)}"
        )


def check_server(config: WorkerConfig) -> None:
    """Warn when the server allows fewer connections than this worker can use, or hides runs from it."""
    limit, has_row_security = Database(config.using).one("server_limits")
    if limit < (needed := config.concurrency + _OWN_CONNECTIONS):
        _warn(
            config,
            f"this worker and its tasks can use {needed} connections, but max_connections or a CONNECTION"
            f" LIMIT allows {limit}. Raise the limit, lower --concurrency or use a pooler",
        )
    if has_row_security:
        _warn(config, "row-level security on tenantfair_run applies to this role; hidden runs never start")


def _warn(config: WorkerConfig, problem: str) -> None:
    log.warning("settings_doubtful", "Check the settings: %s", problem, worker_id=config.worker_id)
