"""The worker: claims runs, executes them in threads, renews their leases and stores their outcomes.

From top to bottom, each module imports only those below it:

    worker        the main thread: starts, supervises and drains
    runtime       the services of one database, started and stopped together
    services/     the threads
    context       what the services of one database share
    databases     which databases are ready, and when to stop claiming on all of them
    leases        the leases held on one database
    availability  whether one database takes writes
    pool          which task threads are free
    connections   the worker's own connections
    config, waiting

`process/` holds the operating system's side: signals, the watchdog and the supervisor.
"""

from tenantfair.worker.worker import (
    EXIT_DRAINED,
    EXIT_FORCED,
    EXIT_UNDRAINED,
    EXIT_UNFIT,
    Worker,
    default_worker_id,
)

__all__ = ["EXIT_DRAINED", "EXIT_FORCED", "EXIT_UNDRAINED", "EXIT_UNFIT", "Worker", "default_worker_id"]
