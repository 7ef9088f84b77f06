"""`manage.py tenantfair_worker`: claim runs and run them until told to stop."""

from __future__ import annotations

import logging
import os
import sys
from argparse import ArgumentTypeError, BooleanOptionalAction, RawDescriptionHelpFormatter
from collections.abc import Iterable
from contextlib import suppress
from io import TextIOWrapper
from pathlib import Path
from typing import Any, Final, NoReturn, get_args

from django.conf import settings as django_settings
from django.core.management.base import BaseCommand, CommandError, CommandParser, DjangoHelpFormatter
from django.db import Error, connections

from tenantfair import schema
from tenantfair.conf import Pool, get_settings
from tenantfair.core.values import listed_queues
from tenantfair.exceptions import ConfigurationError, InactiveEngine, SchemaMismatch
from tenantfair.management.base import EXIT_CONFIG, EXIT_USAGE, command_error, exit_codes, require_alias
from tenantfair.management.values import duration, integer, size
from tenantfair.quantities import DAY, HOUR
from tenantfair.telemetry.failures import FRAMEWORK_LOGGERS, quiet_framework
from tenantfair.telemetry.logs import own_loggers
from tenantfair.worker import EXIT_DRAINED, EXIT_FORCED, Worker
from tenantfair.worker.config import logger as worker_logger
from tenantfair.worker.startup import declared_queues, preflight
from tenantfair.worker.startup.reserve_split import Place
from tenantfair.worker.supervision.children import Settle, Work
from tenantfair.worker.supervision.reloading import Reloader, is_first_start
from tenantfair.worker.supervision.settling import Settler
from tenantfair.worker.supervision.supervisor import LONGEST_WORKER_ID, Supervisor, log
from tenantfair.worker.supervision.worker_process import WorkerProcess
from tenantfair.worker.system.commands import (
    command_line,
    given_environment,
    given_folder,
    is_debugged,
    is_own_command_line,
    passes_on_temporary_path,
)
from tenantfair.worker.system.exit import exit_into, exit_now
from tenantfair.worker.system.reserve_board import RESERVE
from tenantfair.worker.system.spawning import Program, receive_role
from tenantfair.worker.task_processes import launcher
from tenantfair.worker.task_processes.messages import ServeForks, Setup

# The options that a supervisor reads, or hands to its children.
_CHILD_OPTIONS: Final = (
    "batch",
    "concurrency",
    "database",
    "drain_timeout",
    "event_loop",
    "exclude_queue",
    "health_file",
    "interval",
    "max_rss",
    "max_tasks",
    "metrics_port",
    "no_listen",
    "pool",
    "preload",
    "process_max_tasks",
    "processes",
    "queue",
    "reload",
    "reserve",
    "verbosity",
    "worker_id",
)


HELP: Final = """\
Claim runs and run them until told to stop.

A worker serves all of tenantfair's databases unless --database names some. They share its threads in turn.

A worker serves all queues unless --queue or --exclude-queue names some. A tenant's cap holds across all.

SIGTERM or SIGINT drains: nothing more is claimed, what has not begun is given back, running tasks may end or
yield until --drain-timeout and are then given back. A second signal ends the process at once, unless
it is a SIGTERM within 2 s of the first, or a SIGINT within 0.5 s.

A task that does not stop at its time limit or after a cancel is ended with its process, which is replaced.
After that, or a crash, the runs of its tenant execute in task processes for a while.

Exit codes: 0 drained, 1 forced by a second signal, one of its own threads has died or --batch could not reach
a database, 2 wrong usage, 75 tasks still ran at the drain timeout, 78 settings or a schema that do not fit,
or a pool that never could start a process.
"""


class _HelpFormatter(DjangoHelpFormatter, RawDescriptionHelpFormatter):
    """Orders the options as Django does, and keeps the paragraphs of the description."""


class Command(BaseCommand):
    help = HELP
    # The worker verifies what it needs itself, and has an exit code of its own for it.
    requires_system_checks = ()
    # Whether the process was started for this command. Under `call_command()` it belongs to the caller.
    _owns_process = False
    _process: WorkerProcess | None = None

    def run_from_argv(self, argv: list[str]) -> None:
        self._owns_process = True
        code = EXIT_FORCED
        try:
            super().run_from_argv(argv)
            code = EXIT_DRAINED
        except SystemExit as end:
            code = end.code if isinstance(end.code, int) else code
            raise
        finally:
            if self._process is not None:
                self._process.limit_exit(code)

    def add_arguments(self, parser: CommandParser) -> None:
        # Not through `create_parser()`: django-configurations replaces that, and takes no keywords.
        if parser.formatter_class is DjangoHelpFormatter:
            parser.formatter_class = _HelpFormatter
        _add_flags(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            self._handle(options)
        finally:
            worker_logger.removeFilter(_is_no_line_of_a_run)

    def _handle(self, options: dict[str, Any]) -> None:
        with exit_codes():
            preflight.require_posix()
        match receive_role():
            case (Setup() | ServeForks() as role, parent):
                _set_up_output(options["verbosity"])
                launcher.serve(role, parent)
            case (Settle() as role, parent):
                _set_up_output(role.options["verbosity"])
                _settle(WorkerProcess(role, parent), role)
            case (Work() as role, parent):
                _set_up_output(role.options["verbosity"])
                self._work(WorkerProcess(role, parent), options | role.options)
            case _:
                self._begin(options)

    def _begin(self, options: dict[str, Any]) -> None:
        """Become the supervisor, or else the worker, of a command that no other of ours has started."""
        options["database"] = _aliases(options["database"])
        if options["queue"] and options["exclude_queue"]:
            message = "--exclude-queue cannot be combined with --queue. Leave one of them out"
            raise CommandError(message, returncode=EXIT_USAGE)
        _set_up_output(options["verbosity"])
        can_repeat = self._owns_process and is_own_command_line()
        # A debugger has started this very process, and would lose it.
        supervises = (
            options["processes"] or options["pool"] == "processes" or (can_repeat and not is_debugged())
        )
        if supervises:
            options |= _pool_options(options)
        if options["reload"] is None:
            ends_by_itself = options["batch"] or (options["max_tasks"] and not options["processes"])
            options["reload"] = django_settings.DEBUG and not ends_by_itself
        if supervises:
            _supervise(options, repeat_command_line=can_repeat)
        else:
            self._work(WorkerProcess(), options)

    def _work(self, process: WorkerProcess, options: dict[str, Any]) -> None:
        self._process = process
        if options["reload"]:
            self._work_and_reload(process, options)
        else:
            process.leave(_run(process, _worker(process, options)), self.stderr.write)
        # The caller of `call_command()` decides when to exit, unless a signal has asked for it.
        if not self._owns_process and process.was_stopped:
            process.limit_exit(EXIT_DRAINED)

    def _work_and_reload(self, process: WorkerProcess, options: dict[str, Any]) -> None:
        if is_first_start() and not process.is_supervised:
            _require_settings()
        code = EXIT_DRAINED
        with Reloader() as reloader:
            try:
                worker = _worker(process, options)
                code = reloader.supervise(lambda: _run(process, worker), worker.stop)
            except CommandError as error:
                if options["processes"]:
                    raise
                self.stderr.write(self.style.ERROR(f"{error} Waiting for a change."))
                if isinstance(error.__cause__, SchemaMismatch):  # `migrate` changes no file
                    reloader.wait(lambda: process.stops or _is_migrated(options["database"]))
                    reloader.note_change()
                reloader.wait(lambda: process.stops)
        if reloader.should_restart:
            if not process.is_supervised:
                reloader.restart(is_drained=code == EXIT_DRAINED, deadline=process.exit_deadline)
            process.report(wants_successor=True, tasks_left=options["max_tasks"])
        process.leave(code, self.stderr.write)


def _pool_options(options: dict[str, Any]) -> dict[str, Any]:
    """Return the options that depend on the pool. A flag overrides a setting that contradicts it."""
    if options["pool"] not in (None, *get_args(Pool)):  # `call_command()` checks no keyword
        raise CommandError("--pool must be threads or processes", returncode=EXIT_USAGE)
    if options["pool"] == "processes" and options["event_loop"]:
        raise CommandError("--event-loop cannot be combined with --pool processes", returncode=EXIT_USAGE)
    pool = options["pool"] or "threads"
    if not (options["pool"] or options["event_loop"]):
        with suppress(ConfigurationError):  # it is reported later, when --reload can wait for a correction
            pool = get_settings().pool
    if pool == "threads":
        return {"pool": pool, "process_max_tasks": None}
    return {"pool": pool, "process_max_tasks": options["max_tasks"], "max_tasks": None, "event_loop": False}


def _worker(process: WorkerProcess, options: dict[str, Any]) -> Worker:
    work = process.role if isinstance(process.role, Work) else None
    place = None
    if work and work.board is not None:
        place = Place(work.board, options["processes"], is_reserve=work.number == RESERVE)
    with exit_codes():
        return Worker(
            using=options["database"],
            concurrency=options["concurrency"],
            interval=options["interval"],
            drain_timeout=options["drain_timeout"],
            worker_id=options["worker_id"],
            until_idle=options["batch"],
            max_tasks=options["max_tasks"],
            listen=False if options["no_listen"] else None,
            health_file=options["health_file"],
            metrics_address=options["metrics_port"],
            queues=_queues(options),
            reserve=options["reserve"],
            max_rss=options["max_rss"],
            event_loop=options["event_loop"],
            owns_process=process.is_supervised,
            supervisor_pid=work.supervisor_pid if work else None,
            began_at=work.began_at if work else None,
            has_siblings=(options["processes"] or 1) > 1,
            pool=options["pool"] or "threads",
            process_max_tasks=options.get("process_max_tasks"),
            reloads=options["reload"],
            place=place,
        )


def _queues(options: dict[str, Any]) -> list[str] | None:
    named, excluded = _names(options["queue"]), _names(options["exclude_queue"])
    if excluded:
        return declared_queues.all_but(excluded)
    return None if options["queue"] is None or "*" in set(named) - listed_queues() else named


def _names(given: str | list[str] | None) -> list[str]:
    """Split at commas, except the name of a declared queue. `call_command()` may pass on one string."""
    names, listed = [], listed_queues()
    for text in [given] if isinstance(given, str) else given or []:
        parts = [text] if text in listed else [part.strip() for part in text.split(",")]
        if not all(part in {"*", *listed} or (part and "*" not in part) for part in parts):
            raise ConfigurationError(f"{text!r} is not a queue's name, a list such as 'a,b', or '*' for all")
        names += parts
    return names


def _run(process: WorkerProcess, worker: Worker) -> int:
    with exit_codes():
        try:
            return process.run(worker)
        except InactiveEngine as error:
            # A FIFO worker cannot work in a database that was switched, so its settings are at fault.
            raise command_error(error, EXIT_CONFIG) from error


def _settle(process: WorkerProcess, role: Settle) -> NoReturn:
    with exit_codes():
        config = Worker(using=role.death.report.aliases, worker_id=role.death.report.worker_id).config
    is_done = Settler(role.death, role.tables).settle(config)
    exit_now(EXIT_DRAINED if is_done else EXIT_FORCED, process.report)


def _supervise(options: dict[str, Any], *, repeat_command_line: bool) -> None:
    if is_first_start():
        _require_settings()
    if repeat_command_line:
        program = Program(command_line(), given_environment(), given_folder())
    elif "DJANGO_SETTINGS_MODULE" in os.environ:
        # The caller's code does not run again, so the children need what it has set up.
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
        program = Program([sys.executable, "-m", "django", "tenantfair_worker"], environment)
    else:
        raise CommandError("--processes and --pool need DJANGO_SETTINGS_MODULE", returncode=EXIT_CONFIG)
    if options["health_file"]:  # the project's clean-up may change the folder
        options["health_file"] = Path(options["health_file"]).absolute()
    supervisor = Supervisor(program, {name: options[name] for name in _CHILD_OPTIONS})
    if options["processes"]:
        log.info("supervisor_started", "Supervising %d worker processes", options["processes"])
    if repeat_command_line and not is_debugged():
        with exit_codes():
            exit_into(supervisor.prepare_replacement(), cleans_up=not passes_on_temporary_path())
    if (code := supervisor.run()) != EXIT_DRAINED:
        raise CommandError(f"A worker process ended with exit code {code}.", returncode=code)


def _aliases(given: str | Iterable[str] | None) -> list[str] | None:
    """Return the aliases of `--database`, which `call_command()` may pass on as one string."""
    aliases = [given] if isinstance(given, str) else list(given or ())
    for alias in aliases:
        require_alias(alias)
    return aliases or None


def _is_migrated(aliases: list[str] | None) -> bool:
    try:
        for alias in aliases or get_settings().aliases:
            schema.verify(alias)
    except (Error, SchemaMismatch):
        return False
    finally:
        connections.close_all()
    return True


def _require_settings() -> None:
    with exit_codes():
        get_settings()


def _set_up_output(verbosity: int) -> None:
    config = django_settings.LOGGING  # another LOGGING_CONFIG may take a path
    if config and isinstance(config, dict) and config.get("disable_existing_loggers", True):
        # That reaches ours if the settings import them, or if Django is set up twice.
        for logger in own_loggers():
            logger.disabled = False
    _show_log(verbosity)
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # or a task's `print()` waits for the worker's end


def _show_log(verbosity: int) -> None:
    """Show the worker's messages where the project configures no logging for them."""
    logger = logging.getLogger("tenantfair")
    if verbosity == 0 and not django_settings.LOGGING:
        # With DEBUG, Django's default logging prints the start and the end of each task.
        for name in FRAMEWORK_LOGGERS:
            logging.getLogger(name).setLevel(logging.WARNING)
    if verbosity == 0:
        worker_logger.addFilter(_is_no_line_of_a_run)
        return
    if not logger.hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter("{asctime} {levelname} {message}", style="{"))
        logger.addHandler(handler)
        if verbosity > 1 or not logger.level:
            logger.setLevel(logging.DEBUG if verbosity > 1 else logging.INFO)
    quiet_framework(worker_logger)


def _is_no_line_of_a_run(record: logging.LogRecord) -> bool:
    """Drop the line for each run, unless the project's LOGGING asks for everything."""
    return getattr(record, "event", None) != "run_settled" or worker_logger.isEnabledFor(logging.DEBUG)


def _add_flags(parser: CommandParser) -> None:
    parser.add_argument(
        "--concurrency",
        type=integer(1, 1000),
        metavar="N",
        help='tasks at once; TENANTFAIR["CONCURRENCY"] unless given',
    )
    parser.add_argument(
        "--pool",
        choices=get_args(Pool),
        help='run tasks in threads, or in lasting processes; TENANTFAIR["POOL"] unless given',
    )
    parser.add_argument(
        "--preload",
        action="store_true",
        help="fork task processes from one copy of the project, which must be safe to fork",
    )
    parser.add_argument(
        "--event-loop",
        action=BooleanOptionalAction,
        default=None,
        help='run coroutine tasks on one lasting event loop; TENANTFAIR["EVENT_LOOP"] unless given',
    )
    parser.add_argument(
        "--processes",
        type=integer(1, 256),
        metavar="N",
        help="supervise N worker processes, each with its own --concurrency (default: one)",
    )
    parser.add_argument(
        "--queue",
        action="append",
        type=_queue,
        metavar="NAME",
        help="serve only these queues; repeat it or separate them by commas (default: *, all queues)",
    )
    parser.add_argument(
        "--exclude-queue",
        action="append",
        type=_queue,
        metavar="NAME",
        help="serve the project's declared queues except this one; repeat it for several",
    )
    parser.add_argument(
        "--reserve",
        type=integer(0, 999),
        metavar="N",
        help='keep N threads from tenants above their share; needs TENANTFAIR["SHARE"] = "slots"'
        " (default: RESERVE, scaled down for a small --concurrency. That is one thread in"
        " seven, and at most ten. For a process pool, a tenth of four or more threads, and at least one)",
    )
    parser.add_argument(
        "--batch",
        action="store_true",
        help="end with 0 once nothing in its queues can start; throttled and paused runs stay",
    )
    parser.add_argument(
        "--max-tasks",
        type=integer(1),
        metavar="N",
        help="start N tasks, then drain and end with 0; with --processes or --pool processes,"
        " replace each process after N tasks",
    )
    parser.add_argument(
        "--max-rss",
        type=size,
        metavar="SIZE",
        help="replace a process that uses more memory than this, such as 512M or 2G",
    )
    parser.add_argument(
        "--interval",
        type=duration(0.01, HOUR),
        metavar="DURATION",
        help='longest pause between polls; TENANTFAIR["POLL_INTERVAL"] unless given',
    )
    parser.add_argument(
        "--drain-timeout",
        type=duration(0, DAY),
        metavar="DURATION",
        help='how long running tasks may go on after a signal; TENANTFAIR["DRAIN_TIMEOUT"] unless given',
    )
    parser.add_argument(
        "--worker-id",
        type=_worker_id,
        metavar="ID",
        help="name in logs and in the database; information only (default: host:pid:random)",
    )
    parser.add_argument(
        "--database",
        action="append",
        metavar="ALIAS",
        help="serve only this database; repeat it for several (default: all of tenantfair's)",
    )
    parser.add_argument("--no-listen", action="store_true", help="only poll; hold no connection for LISTEN")
    parser.add_argument(
        "--health-file",
        type=Path,
        metavar="PATH",
        help="file touched once a second, while the database answers and takes writes",
    )
    parser.add_argument(
        "--metrics-port",
        type=_address,
        metavar="[HOST:]PORT",
        help="serve metrics at /metrics, on 127.0.0.1 unless a host is given",
    )
    parser.add_argument(
        "--reload",
        action=BooleanOptionalAction,
        default=None,
        help="start again when code changes (default: as DEBUG, unless --batch or --max-tasks)",
    )


def _worker_id(text: str) -> str:
    if not (text.isascii() and text.isprintable() and 1 <= len(text) <= LONGEST_WORKER_ID):
        raise ArgumentTypeError(f"{text!r} is not 1..63 printable ASCII characters")
    return text


def _queue(text: str) -> str:
    if not (text and text.isprintable()):
        raise ArgumentTypeError(f"{text!r} is not the name of a queue")
    return text


def _address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    return host.strip("[]") or "127.0.0.1", integer(1, 65_535)(port)
