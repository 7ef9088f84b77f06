"""What the commands that act on many runs share: the filters, the confirmation, progress and Ctrl-C."""

from __future__ import annotations

import signal
import threading
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict
from datetime import datetime, timedelta
from functools import partial
from typing import Any, ClassVar, Final

from django.core.management.base import CommandError, CommandParser
from django.utils import timezone
from django.utils.dateparse import parse_datetime
from tqdm import tqdm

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
)
from tenantfair.management.scopes import typed_tenant, unknown_tenant_warning
from tenantfair.management.values import DAY, duration
from tenantfair.queue_names import queue_problem
from tenantfair.runs import TENANTLESS, BulkResult
from tenantfair.runs._moved import databases_with_runs
from tenantfair.runs._selection import scope_key_of
from tenantfair.runs.batches import Transition
from tenantfair.tenants import tenant_text

_age_in_seconds: Final = duration(0, 36_500 * DAY, unit_required=True)


def time_or_age(text: str) -> datetime | timedelta:
    """Read an ISO 8601 date or time, by default in the project's time zone, or an age with a unit."""
    if text[4:5] != "-":
        return timedelta(seconds=_age_in_seconds(text))
    with suppress(ValueError):
        if moment := parse_datetime(text):
            return timezone.make_aware(moment) if timezone.is_naive(moment) else moment
    raise ArgumentTypeError(f"{text!r} is not a time; write it as 2026-03-01 or '2026-03-01 04:00'")


def counted(number: int, noun: str = "run") -> str:
    """Return a number with its noun, such as "1,200 runs"."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


class ConfirmedCommand(DomainCommand):
    """A command that asks before it changes many runs, and shows its progress."""

    def add_shared_arguments(self, parser: ArgumentParser) -> None:
        """Add `--dry-run`, `--noinput`, `--actor`, `--database` and `--format`."""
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

    @contextmanager
    def progress_bar(self, options: Mapping[str, Any]) -> Iterator[Callable[[int, int, str], None]]:
        """Yield a function that shows (done, total, note) on a terminal.

        After Ctrl-C or SIGTERM that function raises `KeyboardInterrupt`. It is called between batches, so the
        caller knows exactly what has been committed. A second signal interrupts at once.
        """
        is_shown = options["verbosity"] > 0 and self.stderr.isatty()
        # Django's wrapper would end each refresh with a newline.
        with (
            _deferred_signals() as stop,
            tqdm(file=self.stderr._out, unit=" runs", disable=not is_shown) as bar,
        ):

            def show(done: int, total: int, note: str) -> None:
                bar.total = total
                bar.set_postfix_str(note, refresh=False)
                bar.update(done - bar.n)
                if stop.is_set():
                    raise KeyboardInterrupt

            yield show


@contextmanager
def _deferred_signals() -> Iterator[threading.Event]:
    stop = threading.Event()

    def handle(*_: object) -> None:
        if stop.is_set():
            raise KeyboardInterrupt
        stop.set()

    is_main = threading.current_thread() is threading.main_thread()
    previous = {each: signal.signal(each, handle) for each in (signal.SIGINT, signal.SIGTERM) if is_main}
    try:
        yield stop
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


class BulkCommand(ConfirmedCommand):
    """Applies one transition to the runs that match the filters."""

    transition: ClassVar[Transition]
    past_tense: ClassVar[str]

    def act(self, **arguments: Any) -> BulkResult:
        """Call the function of `tenantfair.runs` that does the work."""
        raise NotImplementedError

    def add_arguments(self, parser: CommandParser) -> None:
        whose = parser.add_mutually_exclusive_group()
        whose.add_argument("--tenant", metavar="ID", help="only the runs of this tenant")
        whose.add_argument("--tenantless", action="store_true", help="only the runs without a tenant")
        parser.add_argument("--task", metavar="PATH", help="only the runs of the task with this dotted path")
        parser.add_argument(
            "--state",
            action="append",
            help=f"only the runs in this state; repeatable: {', '.join(self.transition.states)}",
        )
        parser.add_argument("--queue", metavar="NAME", help="only the runs in this queue")
        parser.add_argument(
            "--before", metavar="WHEN", help="only the runs enqueued before a time or age: 2026-03-01, 2h"
        )
        self.add_shared_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        with exit_codes(), acting(options):
            filters = self._filters(options)
            aliases: Sequence[str] = aliases_of(options["database"])
            if "tenant_id" in filters and not options["database"]:
                aliases = databases_with_runs(scope_key_of(filters["tenant_id"]))
            self.on_these(options, aliases, self._prepare(filters, options, aliases))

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
            result, is_interrupted = self._run(arguments, options)
        if not (result.matched or is_interrupted):
            self._warn_of_typos(filters, alias)
        return self._answer(result, options, is_interrupted=is_interrupted)

    def _filters(self, options: Mapping[str, Any]) -> dict[str, Any]:
        filters = {name: options[name] for name in ("task", "state", "queue", "before")}
        if isinstance(filters["before"], str):
            try:
                filters["before"] = time_or_age(filters["before"])
            except ArgumentTypeError as error:
                raise CommandError(f"--before: {error}", returncode=EXIT_USAGE) from error
        if options["tenantless"]:
            filters["tenant_id"] = TENANTLESS
        elif options["tenant"] is not None:
            filters["tenant_id"] = typed_tenant(tenant_text(options["tenant"]))
        return filters

    def _run(self, filters: Mapping[str, Any], options: Mapping[str, Any]) -> tuple[BulkResult, bool]:
        """Return what was committed, and whether a signal stopped the work."""
        latest = BulkResult()

        def note(result: BulkResult) -> None:
            nonlocal latest
            latest = result
            show(result.changed + result.key_taken + result.locked, result.matched, "")

        with suppress(KeyboardInterrupt), self.progress_bar(options) as show:
            return self.act(**filters, progress=note), False
        return latest, True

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
