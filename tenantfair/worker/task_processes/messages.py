"""What a worker and its task processes send each other, and the time limits that both know."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, NamedTuple

from tenantfair.claim.records import Lease
from tenantfair.metrics.store import Key
from tenantfair.runs import Outcome

# How long a process may wait for anything but the CPU while it sets the project up, and take for that in all.
START_SECONDS: Final = 120.0
LONGEST_START_SECONDS: Final = 3600.0
# How long it may take to end an interrupted task, and to run its exit hooks.
KILL_SECONDS: Final = 1.0
EXIT_SECONDS: Final = 5.0
# How long a task that is cut off at the end of a drain gets to run its clean-up.
UNWINDING_SECONDS: Final = 0.5


class Setup(NamedTuple):
    """The role of a task process. Once it is ready, it answers with its version of tenantfair."""

    worker_id: str
    concurrency: int
    queues: tuple[str, ...] | None
    names_database: bool
    # Whether its database sessions take the place of those of a task thread.
    keeps_sessions: bool
    max_tasks: int | None = None
    max_rss: int | None = None
    # Whether it is for one attempt of a task with `isolated=True`.
    is_single_use: bool = False


class ServeForks:
    """The role of the fork server. It answers whether the project is safe to fork."""


class Order(NamedTuple):
    """To the process: the attempt to make. `generation` changes at each outage of a database."""

    lease: Lease
    using: str
    generation: int


class Request(Enum):
    """To the process: the worker drains, has reached the drain timeout, has lost the run, or is done.

    `LOCATE` asks for a `Location`.
    """

    DRAIN = auto()
    CUT_OFF = auto()
    LOSE = auto()
    EXIT = auto()
    LOCATE = auto()


class Silent(NamedTuple):
    """To the process: a database does not answer, so the task must not wait for it."""

    alias: str


class Declined(Enum):
    """From the process: why it has not called the task."""

    NEEDS_OWN_PROCESS = auto()
    CODE_HAS_CHANGED = auto()


class Deadline(NamedTuple):
    """From the process: the call's deadline, as `CallControl.on_deadline` receives it."""

    moment: float
    timeout: float | None
    is_overdue: bool


class Location(NamedTuple):
    """From the process: where its task is."""

    text: str


class Awaited(NamedTuple):
    """From the process: the database whose full server its task waits for, or None once that is over."""

    alias: str | None


class Outage(NamedTuple):
    """From the process: the task's database errors. The worker answers whether an outage excuses them."""

    # The SQLSTATE of each.
    states: list[str | None]


class Ended(NamedTuple):
    """From the process: the outcome, and what the attempt has counted."""

    outcome: Outcome
    counters: dict[Key, float]
    # The task's threads must end with the process, before the outcome is stored.
    must_exit: bool
    # It has reached `max_tasks` or `max_rss`, or can serve no other task.
    is_used_up: bool
