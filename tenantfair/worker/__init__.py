"""The worker: claims runs, executes them in threads, renews their leases and stores their outcomes.

From top to bottom, each module imports only those below it:

    supervision/  the roles of a process: the supervisor, a worker, or the settler
    worker        the main thread: starts, supervises and drains
    runtime       the services of one database, started and stopped together
    services/     the threads
    task_processes/, loop/   the other places in which tasks run
    context       what the services of one database share
    databases     which databases are ready, and when to stop claiming on all of them
    leases        the leases held on one database
    startup/      the checks of its options, and its part of the command's threads
    thread_pool   which task threads are free
    connections/  the worker's own connections, and whether their database takes writes
    config, waiting
    system/       signals, exits, spawning and the watchdog
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from tenantfair.worker.system.exit_codes import EXIT_DRAINED, EXIT_FORCED, EXIT_UNDRAINED, EXIT_UNFIT

if TYPE_CHECKING:
    from tenantfair.worker.config import default_worker_id
    from tenantfair.worker.worker import Worker

__all__ = ["EXIT_DRAINED", "EXIT_FORCED", "EXIT_UNDRAINED", "EXIT_UNFIT", "Worker", "default_worker_id"]


def __getattr__(name: str) -> Any:
    # On first use, because the supervisor and the watchdog import this package without Django.
    if name in __all__:
        module = "worker" if name == "Worker" else "config"
        return getattr(import_module(f"{__name__}.{module}"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
