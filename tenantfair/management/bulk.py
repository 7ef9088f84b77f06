"""The base classes of the commands that change many runs: confirmation, progress, Ctrl-C and filters."""

from __future__ import annotations

import signal
import threading
from argparse import ArgumentParser
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict
from functools import partial
from typing import Any, ClassVar, Final, TypeVar, get_args

from django.core.management.base import CommandError, CommandParser
from tqdm import tqdm

from tenantfair import databases
from tenantfair.core.task_paths import paths_of
from tenantfair.core.values import queue_problem
from tenantfair.management import selected
from tenantfair.management.base import (
    EXIT_INTERRUPTED,
    EXIT_USAGE,
    Answer,
    DomainCommand,
    acting,
    add_actor_argument,
    add_common_arguments,
    aliases_of,
    checked_alias,
    exit_codes,
    parse_option,
    typed_tenant,
    unknown_tenant_warning,
)
from tenantfair.management.output import counted
from tenantfair.management.values import duration, time_or_age
from tenantfair.runs import ALL_TENANTS, TENANTLESS, BulkResult
from tenantfair.runs.actions.selection import databases_with_runs, scope_key_of, select, state_names
from tenantfair.runs.states import Transition, Word
from tenantfair.tenants import tenant_text
from tenantfair.utils.quantities import DAY
from tenantfair.worker.system.signals import LastStop

R = TypeVar("R")

_STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)


def add_timeout_argument(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--timeout",
        type=duration(0, 365 * DAY),
        default=60,
        metavar="DURATION",
        help="how long to wait for running work (default: 60s)",
    )


class ConfirmedCommand(DomainCommand):
    """A command that asks before it changes many runs, and shows its progress."""

    def add_shared_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--dry-run", action="store_true", help="count only, change nothing")
        parser.add_argument(
            "--noinput", "--no-input", action="store_false", dest="interactive", help="do not ask first"
        )
        add_actor_argument(parser)
        add_common_arguments(parser)

    def confirm(self, question: str) -> None:
        """Ask on standard error, and raise `CommandError` unless the answer is yes."""
        self.stderr.write(f"{question} Type 'yes' to continue: ", style_func=str, ending="")
        self.stderr.flush()
        try:
            answer = input()
        except (EOFError, OSError, RuntimeError, ValueError):  # standard input is empty, closed or missing
            message = "there is no input to confirm with; pass --noinput"
            raise CommandError(message, returncode=EXIT_USAGE) from None
        except KeyboardInterrupt:
            raise CommandError("interrupted; nothing was changed", returncode=EXIT_INTERRUPTED) from None
        if answer.strip().lower() != "yes":
            raise CommandError("not confirmed; nothing was changed")

    def with_progress(
        self,
        work: Callable[..., R],
        nothing: R,
        measure: Callable[[R], tuple[int, int, int]],
        options: Mapping[str, Any],
    ) -> tuple[R, bool]:
        """Call `work(progress=...)`, and return what it committed and whether a signal stopped it.

        On a terminal it shows a progress bar. `measure` turns a partial result into the number of runs that
        are done, their total, and the number of running ones that the work waits for. Ctrl-C and SIGTERM take
        effect between batches, so the result is exact; before the first batch it is `nothing`. A second
        signal interrupts at once.
        """
        latest = nothing

        def show(result: R) -> None:
            nonlocal latest
            latest = result
            done, bar.total, running = measure(result)
            bar.set_postfix_str(f"waiting for {counted(running)}" if running else "", refresh=False)
            bar.update(done - bar.n)
            if stop.is_set():
                raise KeyboardInterrupt

        has_bar = options["verbosity"] > 0 and self.stderr.isatty()
        # Django's wrapper would end each refresh with a newline.
        with (
            suppress(KeyboardInterrupt),
            _deferred_signals() as stop,
            tqdm(file=self.stderr._out, unit=" runs", disable=not has_bar) as bar,
        ):
            return work(progress=show), False
        return latest, True


@contextmanager
def _deferred_signals() -> Iterator[threading.Event]:
    stop, last = threading.Event(), LastStop()

    def handle(number: int, _: object) -> None:
        if last.record(number) and stop.is_set():
            raise KeyboardInterrupt
        stop.set()

    is_main = threading.current_thread() is threading.main_thread()
    previous = {number: signal.signal(number, handle) for number in _STOP_SIGNALS if is_main}
    try:
        yield stop
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


class BulkCommand(ConfirmedCommand):
    """Applies one transition to the runs that match the filters."""

    transition: ClassVar[Transition]
    past_tense: ClassVar[str]
    # The function of `tenantfair.runs` that does the work.
    operation: ClassVar[Callable[..., BulkResult]]

    def act(self, **arguments: Any) -> BulkResult:
        return self.operation(**{"tenant_id": ALL_TENANTS, **arguments})

    def add_arguments(self, parser: CommandParser) -> None:
        whose = parser.add_mutually_exclusive_group()
        whose.add_argument("--tenant", metavar="ID", help="only the runs of this tenant")
        whose.add_argument("--tenantless", action="store_true", help="only the runs without a tenant")
        parser.add_argument(
            "--task", metavar="NAME", help="only the runs of this task: its path or short name"
        )
        words = ", ".join(name for name in state_names(self.transition) if name in get_args(Word))
        parser.add_argument(
            "--state", action="append", help=f"only the runs in this state; repeatable: {words}"
        )
        parser.add_argument("--queue", metavar="NAME", help="only the runs in this queue")
        parser.add_argument(
            "--before", metavar="WHEN", help="only the runs enqueued before a time or age: 2026-03-01, 2h"
        )
        parser.add_argument("--serial-key", metavar="KEY", help="only the runs with this serial key")
        parser.add_argument("--unique-key", metavar="KEY", help="only the runs with this unique key")
        self.add_shared_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        with exit_codes(), acting(options):
            filters = self._filters(options)
            aliases: Sequence[str] = aliases_of(options["database"])
            if "tenant_id" in filters and not options["database"]:
                aliases = databases_with_runs(scope_key_of(filters["tenant_id"]))
            self._spell_out(filters, options, aliases)
            self.on_each(options, self._prepare(filters, options, aliases), aliases)

    def _spell_out(self, filters: dict[str, Any], options: Mapping[str, Any], aliases: Sequence[str]) -> None:
        """Replace a task's short name by its path, and say on standard error what is selected."""
        census: selected.Census = Counter()
        spared = 0
        for alias in aliases:
            # The action meets the same error, and reports it.
            with suppress(CommandError), exit_codes():
                chosen = select(self.transition, **{"tenant_id": None, **filters})
                census += chosen.census(databases.get(checked_alias(alias)))
                spared += chosen.count_spared(databases.get(alias))
        if isinstance(name := filters["task"], str) and name:
            tasks = {task for task, _ in census}
            filters["task"] = selected.resolve_task(name, tasks)
            if tasks.isdisjoint(paths_of(filters["task"], tasks)):
                self.warn(selected.task_hint(name, tasks))
        elif name is not None:  # A `Task` from `call_command()`, whose backend may select a database.
            return
        if options["verbosity"] > 0 or options["interactive"]:
            for line in selected.describe(census, filters, spared):
                self.stderr.write(line, style_func=str)

    def _prepare(
        self, filters: Mapping[str, Any], options: Mapping[str, Any], aliases: Sequence[str]
    ) -> Callable[[str], Answer]:
        """Ask once for all `aliases`, unless told not to, and return the work for one of them."""
        if options["dry_run"] or not options["interactive"]:
            return partial(self._apply, filters, options)
        plans: dict[str, BulkResult] = {}
        errors: dict[str, CommandError] = {}
        for alias in aliases:
            try:
                with exit_codes():
                    plans[alias] = self.act(**filters, using=checked_alias(alias), dry_run=True)
            except CommandError as error:
                errors[alias] = error
        if any(plan.matched for plan in plans.values()):
            parts = [f"{plan.changed:,} on {alias}" for alias, plan in plans.items()]
            parts += [f"{alias} cannot be used and is left out" for alias in errors]
            total = counted(sum(plan.changed for plan in plans.values()))
            where = f" ({', '.join(parts)})" if len(aliases) > 1 else ""
            self.confirm(f"This will {self.transition.name} {total}{where}.")

        def apply_confirmed(alias: str) -> Answer:
            if alias in errors:
                raise errors[alias]
            if plans[alias].matched:
                return self._apply(filters, options, alias)
            self._warn_of_typos(filters, alias)
            return self._answer(plans[alias], options, is_interrupted=False)

        return apply_confirmed

    def _apply(self, filters: Mapping[str, Any], options: Mapping[str, Any], alias: str) -> Answer:
        arguments = {**filters, "using": checked_alias(alias)}
        if options["dry_run"]:
            result, is_interrupted = self.act(**arguments, dry_run=True), False
        else:
            result, is_interrupted = self.with_progress(
                partial(self.act, **arguments), BulkResult(), _progress, options
            )
        if not (result.matched or is_interrupted):
            self._warn_of_typos(filters, alias)
        return self._answer(result, options, is_interrupted=is_interrupted)

    def _filters(self, options: Mapping[str, Any]) -> dict[str, Any]:
        filters = {name: options[name] for name in ("task", "state", "queue", "before")}
        filters["before"] = parse_option(filters["before"], time_or_age, "--before: ")
        filters |= {key: options[key] for key in ("serial_key", "unique_key") if options.get(key) is not None}
        if options["tenantless"]:
            filters["tenant_id"] = TENANTLESS
        elif options["tenant"] is not None:
            filters["tenant_id"] = typed_tenant(tenant_text(options["tenant"]))
        return filters

    def _warn_of_typos(self, filters: Mapping[str, Any], alias: str) -> None:
        if isinstance(tenant_id := filters.get("tenant_id"), str):
            self.warn(unknown_tenant_warning(tenant_id, alias))
        if filters["queue"] is not None and (problem := queue_problem(filters["queue"])):
            self.warn(f"Warning: {problem}.")

    def _answer(self, result: BulkResult, options: Mapping[str, Any], *, is_interrupted: bool) -> Answer:
        verb = f"would {self.transition.name}" if options["dry_run"] else self.past_tense
        rest = result.matched - result.changed - result.locked - result.key_taken
        skipped = {
            "locked": result.locked,
            "whose unique key is taken": result.key_taken,
            "not reached" if is_interrupted else "no longer matching": rest,
        }
        parts = [f"{number:,} {reason}" for reason, number in skipped.items() if number]
        summary = f"{verb} {result.changed:,} of {counted(result.matched, 'matching run')}"
        failure = None
        if is_interrupted:
            failure = CommandError("interrupted; run it again for the rest", returncode=EXIT_INTERRUPTED)
        elif result.locked:
            failure = CommandError(f"other sessions kept {counted(result.locked)} locked; run it again")
        flags = {"dry_run": options["dry_run"], "interrupted": is_interrupted}
        return Answer("; ".join([summary, *parts]), asdict(result) | flags, failure)


def _progress(result: BulkResult) -> tuple[int, int, int]:
    return result.changed + result.key_taken + result.locked, result.matched, 0
