"""Checks of settings that depend on a worker's own options, which `manage.py check` does not know."""

from __future__ import annotations

import os
import socket
import sys
from dataclasses import replace
from typing import Final

from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections

from tenantfair import frameworks
from tenantfair.backend import USE_SCHEMAS, schema_problem
from tenantfair.conf.values import LEAVE_FIFO
from tenantfair.core.values import queue_problem
from tenantfair.db import Database, internals
from tenantfair.db.other_connections import pooled_aliases
from tenantfair.db.tenant_schemas import version_problem
from tenantfair.exceptions import ConfigurationError
from tenantfair.execution.connections import pools
from tenantfair.monitoring.findings.connections import WorkerSize, shortage
from tenantfair.worker.config import WorkerConfig, worker_log

_SHORTEST_SAFE_LEASE: Final = 15


def require_posix() -> None:
    """Raise `ConfigurationError` on a system without the signals and processes that a worker needs."""
    if os.name != "posix":
        raise ConfigurationError(
            "a worker needs a POSIX system, such as Linux or macOS. On Windows, run it in WSL or a container"
        )
    # Another namespace's /proc has other numbers, by which a worker would kill the wrong processes.
    if sys.platform == "linux" and os.path.realpath("/proc/self") != f"/proc/{os.getpid()}":
        raise ConfigurationError("a worker needs the /proc of its own PID namespace. Mount it")


def limit_to_pools(config: WorkerConfig) -> WorkerConfig:
    """Warn of pools whose stated size is too small, and return `config` with the threads that they can serve.

    Only the pools of the default alias and of the runs' aliases lower the concurrency. Few tasks may use
    another alias, so those take turns instead. With a shared event loop all do. A task process has its own.
    """
    if config.event_loop or config.pool == "processes":
        return config
    threads = config.concurrency
    for alias, size in pools.stated_sizes().items():
        if size >= config.concurrency:
            continue
        effect = f"only {size} tasks can use it at once"
        if _is_main(alias, config):
            threads = min(threads, size)
            effect = f"this worker runs at most {size} tasks at once"
        _warn(
            config,
            f"the connection pool of database {alias!r} holds at most {size} connections, so {effect} and not"
            f" {config.concurrency}. Set 'max_size' in DATABASES[{alias!r}]['OPTIONS']['pool'] to"
            f" {config.concurrency}, or start the worker with --concurrency {size}",
        )
    return replace(config, concurrency=threads, limited_from=config.concurrency)


def check_task_processes(config: WorkerConfig) -> None:
    """Warn if the settings ask for task processes, which a worker inside another program cannot start."""
    if not config.owns_process and frameworks.default_pool() == "processes":
        _warn(config, "POOL is 'processes', but a worker inside a debugger or another program uses threads")


def check_project(config: WorkerConfig) -> None:
    """Warn of lost names in libraries, unknown keys and a short lease, since a worker runs no system checks.

    Raises `ConfigurationError` for green threads, or if tasks would ignore or mix django-tenants' schemas.
    """
    if problem := version_problem():
        raise ConfigurationError(problem)
    if problem := schema_problem():
        raise ConfigurationError(f"{problem}. {USE_SCHEMAS}")
    for problem in internals.describe_missing():
        _warn(config, problem)
    if (library := socket.socket.__module__.partition(".")[0]) in ("gevent", "eventlet"):
        raise ConfigurationError(
            f"{library} has patched this process, which breaks task processes. Patch only your web processes"
        )
    for problem in frameworks.ignored_keys():
        _warn(config, problem)
    if (seconds := config.settings.lease_seconds) < _SHORTEST_SAFE_LEASE:
        message = "LEASE_SECONDS is %d, so a short delay can make two attempts overlap. Set it to %d or more"
        worker_log(config.worker_id).warning("lease_short", message, seconds, _SHORTEST_SAFE_LEASE)


def check_frameworks(config: WorkerConfig) -> None:
    """Warn of undocumented names that another task framework has lost, once that is loaded."""
    for framework in frameworks.enabled().values():
        for problem in framework.missing_names():
            _warn(config, problem)


def check_pools(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` if Django cannot create a connection pool. It does not connect.

    It only warns for an alias that is neither the default nor the runs', because tasks may never use it.
    """
    for alias in pooled_aliases():
        try:
            getattr(connections[alias], "pool", None)
        except (ImproperlyConfigured, TypeError, ValueError) as error:
            problem = f"the connection pool of database {alias!r} cannot be created: {error}"
            if _is_main(alias, config):
                raise ConfigurationError(problem) from error
            _warn(config, problem)


def _is_main(alias: str, config: WorkerConfig) -> bool:
    return alias in (*config.aliases, DEFAULT_DB_ALIAS)


def check_queues(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` if the engine cannot serve single queues; warn of a name that looks wrong.

    An unknown name is not refused: a queue that was removed from QUEUES may still have runs to finish.
    """
    if config.queues is None:
        return
    if config.settings.engine != "tenant_fair":
        raise ConfigurationError(f"the FIFO engine serves all queues: leave out --queue, or {LEAVE_FIFO}")
    for name in config.queues:
        if problem := queue_problem(name):
            _warn(config, problem)


def check_reserve(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` for a reserve that would have no effect or leave no thread to lend."""
    kept = config.reserve_under("slots")
    if not (kept and isinstance(config.wanted_reserve, int)):
        return
    name = 'TENANTFAIR["RESERVE"] =' if config.reserve is None else "--reserve"
    if config.settings.engine != "tenant_fair" or config.settings.share != "slots":
        raise ConfigurationError(
            f"{name} {config.wanted_reserve} keeps threads from tenants above their share, so it needs"
            ' TENANTFAIR["SHARE"] = "slots" and the engine "tenant_fair"'
        )
    if kept >= config.concurrency:
        raise ConfigurationError(
            f"{name} {kept} must be below the concurrency, which is {config.concurrency}"
        )
    if 2 * kept > config.concurrency:
        _warn(
            config,
            f"the reserve is {kept} of {config.concurrency} threads, so a lone tenant gets only"
            f' {config.concurrency - kept}. Lower it, or set TENANTFAIR["RESERVE"] = "small"',
        )


def check_rights(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` with the GRANT statements that the role lacks on the claim's own tables."""
    rows = Database(config.using).rows("missing_grants", {"is_fifo": config.settings.engine == "legacy"})
    if grants := [grant for (grant,) in rows]:
        raise ConfigurationError(
            f"the database role lacks rights that a claim needs. Run as the tables' owner: {' '.join(grants)}"
        )


def check_server(config: WorkerConfig) -> None:
    """Warn when this worker alone can nearly fill the server's connections, or runs are hidden from it."""
    if problem := shortage(
        [WorkerSize(config.worker_id, config.concurrency, config.event_loop)], config.using
    ):
        _warn(config, problem.message)
    if Database(config.using).value("has_row_security"):
        _warn(config, "row-level security on tenantfair_run applies to this role; hidden runs never start")


def _warn(config: WorkerConfig, problem: str) -> None:
    worker_log(config.worker_id).warning("settings_doubtful", "Check the settings: %s", problem)
