"""Lets a process of `tenantfair_worker` be the supervisor, a worker, a settler or a task process."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, NoReturn

from django.conf import settings
from django.core.management.base import CommandError
from django.db import Error, connections

from tenantfair import frameworks, schema
from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError, SchemaMismatch
from tenantfair.worker import EXIT_DRAINED, EXIT_FORCED, EXIT_UNFIT, Worker
from tenantfair.worker.config import Position, WorkerOptions
from tenantfair.worker.startup import declared_queues
from tenantfair.worker.supervision import output
from tenantfair.worker.supervision.children import Settle, Work
from tenantfair.worker.supervision.reloading import Reloader, is_first_start
from tenantfair.worker.supervision.settling import Settler
from tenantfair.worker.supervision.supervisor import Supervisor, log
from tenantfair.worker.supervision.worker_process import WorkerProcess
from tenantfair.worker.system import commands
from tenantfair.worker.system.exit import exit_into, exit_now
from tenantfair.worker.system.reserve_board import RESERVE
from tenantfair.worker.system.spawning import Program, receive_role
from tenantfair.worker.task_processes import launcher
from tenantfair.worker.task_processes.messages import ServeForks, Setup


@dataclass
class Roles:
    """The parts that this process can play. `exit_codes` turns expected errors into a `CommandError`."""

    owns_process: bool
    exit_codes: Callable[[], AbstractContextManager[None]]
    write_error: Callable[[str], object]
    process: WorkerProcess | None = None

    def play(self, verbosity: int, read_flags: Callable[[], dict[str, Any]]) -> None:
        """Take the role that the parent has sent. Only a command's first process calls `read_flags`."""
        match receive_role():
            case (Setup() | ServeForks() as role, parent):
                with output.showing(verbosity):
                    launcher.serve(role, parent)
            case (Settle() as role, parent):
                with output.showing(role.options["verbosity"]):
                    self._settle(WorkerProcess(role, parent), role)
            case (Work() as role, parent):
                with output.showing(role.options["verbosity"]):
                    self._work(WorkerProcess(role, parent), role.options)
            case _:
                options = read_flags()
                with output.showing(verbosity):
                    self._begin(options)

    def _begin(self, options: dict[str, Any]) -> None:
        """Become the supervisor, or else the worker."""
        can_repeat = self.owns_process and commands.is_own_command_line()
        # A debugger has started this very process, and would lose it.
        can_replace = can_repeat and not commands.is_debugged()
        if supervises := options["processes"] or options["pool"] == "processes" or can_replace:
            with self.exit_codes():
                options |= _pool_options(options)
        if options["reload"] is None:
            ends_by_itself = options["batch"] or (options["max_tasks"] and not options["processes"])
            options["reload"] = settings.DEBUG and not ends_by_itself
        if (supervises or options["reload"]) and is_first_start():
            with self.exit_codes():
                get_settings()
        if supervises:
            self._supervise(options, _program(can_repeat), can_replace)
        else:
            self._work(WorkerProcess(), options)

    def _supervise(self, options: dict[str, Any], program: Program, can_replace: bool) -> None:
        if options["health_file"]:  # the project's clean-up may change the folder
            options["health_file"] = Path(options["health_file"]).absolute()
        supervisor = Supervisor(program, options)
        if options["processes"]:
            log.info("supervisor_started", "Supervising %d worker processes", options["processes"])
        if can_replace:
            with self.exit_codes():
                exit_into(supervisor.prepare_replacement(), cleans_up=not commands.passes_on_temporary_path())
        if (code := supervisor.run()) != EXIT_DRAINED:
            raise CommandError(f"A worker process ended with exit code {code}.", returncode=code)

    def _work(self, process: WorkerProcess, options: dict[str, Any]) -> None:
        self.process = process
        if options["reload"]:
            code = self._work_and_reload(process, options)
        else:
            with self.exit_codes():
                code = process.run(_worker(process, options))
        process.leave(code, self.write_error)
        # The caller of `call_command()` decides when to exit, unless a signal has asked for it.
        if not self.owns_process and process.was_stopped:
            process.limit_exit(EXIT_DRAINED)

    def _work_and_reload(self, process: WorkerProcess, options: dict[str, Any]) -> int:
        code = EXIT_DRAINED
        with Reloader() as reloader:
            try:
                with self.exit_codes():
                    worker = _worker(process, options)
                    code = reloader.supervise(lambda: process.run(worker), worker.stop)
            except CommandError as error:
                if options["processes"]:
                    raise
                self.write_error(f"{error} Waiting for a change.")
                if isinstance(error.__cause__, SchemaMismatch):  # `migrate` changes no file
                    reloader.wait(lambda: process.stops or _is_migrated(options["database"]))
                    reloader.note_change()
                reloader.wait(lambda: process.stops)
        if reloader.should_restart:
            if not process.is_supervised:
                reloader.restart(is_drained=code == EXIT_DRAINED, deadline=process.exit_deadline)
            process.report(wants_successor=True, tasks_left=options["max_tasks"])
        return code

    def _settle(self, process: WorkerProcess, role: Settle) -> NoReturn:
        with self.exit_codes():
            config = Worker(using=role.death.report.aliases, worker_id=role.death.report.worker_id).config
        is_done = Settler(role.death, role.tables).settle(config)
        exit_now(EXIT_DRAINED if is_done else EXIT_FORCED, process.report)


def _pool_options(options: dict[str, Any]) -> dict[str, Any]:
    """Return the options that depend on the pool. A flag overrides a setting that contradicts it."""
    pool = options["pool"]
    if not (pool or options["event_loop"]):
        try:
            pool = frameworks.default_pool()
        except ConfigurationError:  # it is reported later, when --reload can wait for a correction
            return {}
        frameworks.require_chosen_pool(options["concurrency"], options["processes"] or 1)
    if pool != "processes":
        return {}
    return {"pool": pool, "process_max_tasks": options["max_tasks"], "max_tasks": None, "event_loop": False}


def _program(can_repeat: bool) -> Program:
    if can_repeat:
        return Program(commands.command_line(), commands.given_environment(), commands.given_folder())
    if "DJANGO_SETTINGS_MODULE" not in os.environ:
        raise CommandError("--processes and --pool need DJANGO_SETTINGS_MODULE", returncode=EXIT_UNFIT)
    # The caller's code does not run again, so the children need what it has set up.
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    return Program([sys.executable, "-m", "django", "tenantfair_worker"], environment)


def _worker(process: WorkerProcess, flags: dict[str, Any]) -> Worker:
    """Return the worker for `flags`. One that has the name of an option is passed on as it is."""
    options = {each.name: flags[each.name] for each in fields(WorkerOptions) if each.name in flags}
    options |= {
        "using": flags["database"],
        "until_idle": flags["batch"],
        "listen": False if flags["no_listen"] else None,
        "metrics_address": flags["metrics_port"],
        "queues": declared_queues.chosen(flags["queue"], flags["exclude_queue"]),
        "pool": flags["pool"] or "threads",
        "reloads": flags["reload"],
    }
    if isinstance(work := process.role, Work):
        options |= {"owns_process": True, "supervisor_pid": work.supervisor_pid, "began_at": work.began_at}
        options["has_siblings"] = (flags["processes"] or 1) > 1
        if work.board is not None:
            options["position"] = Position(work.board, flags["processes"], is_reserve=work.number == RESERVE)
    return Worker(**options)


def _is_migrated(aliases: list[str] | None) -> bool:
    try:
        for alias in aliases or get_settings().aliases:
            schema.verify_for_worker(alias)
    except (Error, SchemaMismatch):
        return False
    finally:
        connections.close_all()
    return True
