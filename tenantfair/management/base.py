"""The base of the commands: exit codes, shared flags, and the choice of databases and of a tenant."""

from __future__ import annotations

import getpass
import unicodedata
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any, Final, NamedTuple

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError
from django.db import Error, InterfaceError, InternalError, OperationalError, ProgrammingError, connections

from tenantfair import audit, databases, schema
from tenantfair.conf import get_settings
from tenantfair.core.display import printable, quoted
from tenantfair.db import sqlstates
from tenantfair.exceptions import (
    ConfigurationError,
    InvalidCap,
    InvalidOption,
    InvalidRun,
    InvalidScanBudget,
    InvalidTenant,
    InvalidVersion,
    SchemaMismatch,
    TenantFairError,
    UnknownDatabase,
)
from tenantfair.management.output import as_json
from tenantfair.management.values import integer
from tenantfair.policy import placement
from tenantfair.policy.similar import is_known, similar_tenants
from tenantfair.tenants import validate_tenant

EXIT_USAGE: Final = 2
EXIT_CONFIG: Final = 78
EXIT_INTERRUPTED: Final = 130

row_limit: Final = integer(0, 999_999_999)

_USAGE_ERRORS: Final = (
    InvalidCap,
    InvalidOption,
    InvalidRun,
    InvalidScanBudget,
    InvalidTenant,
    InvalidVersion,
)


# Words that name something other than a tenant in the commands' output.
_MEANT_INSTEAD: Final = {
    "default": "For the default cap use `tenantfair_caps default`.",
    "tenantless": "For the runs without a tenant use --tenantless.",
}


@contextmanager
def exit_codes() -> Iterator[None]:
    """Turn expected errors into a `CommandError` of one line; `--traceback` shows the cause.

    The exit code is 2 for a wrong argument, 78 for settings, schema or rights, and 1 otherwise.
    """
    try:
        yield
    except _USAGE_ERRORS as error:
        raise command_error(error, EXIT_USAGE) from error
    except (ConfigurationError, ImproperlyConfigured, SchemaMismatch) as error:
        raise command_error(error, EXIT_CONFIG) from error
    except TenantFairError as error:
        raise command_error(error, 1) from error
    except (InterfaceError, InternalError, OperationalError) as error:
        raise CommandError(f"cannot use the database: {_one_line(error)}") from error
    except ProgrammingError as error:
        if not sqlstates.is_denied(error):
            raise
        message = f"{_one_line(error)}. Use the role that owns the tables."
        raise CommandError(message, returncode=EXIT_CONFIG) from error


def command_error(error: Exception, exit_code: int) -> CommandError:
    return CommandError(_one_line(error), returncode=exit_code)


def _one_line(error: Exception) -> str:
    return printable(" ".join(line.strip() for line in str(error).split("\n")))


def add_common_arguments(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--database", metavar="ALIAS", help="only this database (default: the tenant's, or else each)"
    )
    add_format_argument(parser)


def add_format_argument(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--format",
        type=str.lower,
        choices=("table", "json"),
        default="table",
        help="how to print (default: table)",
    )


def add_limit_argument(parser: ArgumentParser, default: int, what: str) -> None:
    text = f"{what} (default: {default})"
    parser.add_argument("--limit", type=row_limit, default=default, metavar="N", help=text)


def add_actor_argument(parser: ArgumentParser) -> None:
    """Add `--actor`, which `acting()` reads."""
    parser.add_argument(
        "--actor", metavar="NAME", help="who the history names for this change (default: the system's user)"
    )


def acting(options: Mapping[str, Any]) -> AbstractContextManager[None]:
    """Attribute changes to `--actor`, or else to the system's user. Use it inside `exit_codes()`."""
    if options.get("actor") is not None:
        return audit.acting_as(options["actor"])
    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # a container may run under an id that has no name
        user = "unknown"
    return audit.acting_as(audit.as_actor(f"shell:{user}"))


class Answer(NamedTuple):
    """What a command prints about one database in each format, and the error that it ends with, if any."""

    text: str
    document: Any
    failure: CommandError | None = None


class DomainCommand(BaseCommand):
    """A command that works on one domain, or on each in turn.

    It verifies the settings and the schema itself and skips the system checks, so an unrelated problem in the
    project does not block it.
    """

    requires_system_checks = ()

    def run_from_argv(self, argv: list[str]) -> None:
        # The project may have autocommit off, and then nothing would commit the command's writes.
        for connection in connections.all():
            connection.settings_dict["AUTOCOMMIT"] = True
        super().run_from_argv(argv)

    def execute(self, *args: Any, **options: Any) -> str | None:
        if options.get("scope") is not None:
            raise CommandError("--scope was removed: pass --tenant", returncode=EXIT_USAGE)
        return super().execute(*args, **options)

    def warn(self, message: str | None) -> None:
        """Write `message`, if there is one, to standard error, so that it does not mix with the result."""
        if message:
            self.stderr.write(message, self.style.WARNING)

    def on_each(
        self, options: Mapping[str, Any], action: Callable[[str], Answer], chosen: Sequence[str] | None = None
    ) -> None:
        """Print what `action` answers for the `chosen` aliases, for `--database`, or else for each database.

        If one database fails, the others are still tried, and the command ends with the highest exit code.
        """
        with exit_codes():
            chosen = aliases_of(options["database"]) if chosen is None else chosen
        if len(chosen) == 1:
            self.on_one(options, chosen[0], action)
            return
        entries: list[dict[str, Any]] = []
        failures: dict[str, CommandError] = {}
        for alias in chosen:
            self._heading(options, alias, is_first=not entries)
            try:
                with exit_codes():
                    answer = action(alias)
            except CommandError as error:
                if error.returncode == EXIT_USAGE and not entries:
                    raise
                answer = Answer(f"error: {error}", None, error)
            if options["format"] != "json" and answer.text:
                self.stdout.write(answer.text)
            failure = answer.failure
            entries.append({"database": alias, "result": answer.document, "error": failure and str(failure)})
            if failure is not None:
                failures[alias] = failure
                if failure.returncode == EXIT_INTERRUPTED:
                    break
        if options["format"] == "json":
            self.stdout.write(as_json({"databases": entries}))
        if failures:
            message = "; ".join(f"database {alias}: {error}" for alias, error in failures.items())
            worst = max(failures.values(), key=lambda error: error.returncode)
            raise CommandError(message, returncode=worst.returncode) from worst

    def on_tenant(
        self,
        options: Mapping[str, Any],
        tenant_id: str | None,
        action: Callable[[str], Answer],
        locate: Callable[[str | None], str] = placement.locate,
    ) -> None:
        """Print what `action` answers for `--database`, or else for the database of this tenant."""
        with exit_codes():
            given = options["database"]
            alias = alias_of(given) if given else databases.for_tenant(tenant_id)
            # The action reports a database that is down or not migrated.
            with suppress(Error):
                alias = alias if given else locate(tenant_id)
        self.on_one(options, alias, action)

    def on_one(self, options: Mapping[str, Any], alias: str, action: Callable[[str], Answer]) -> None:
        """Print what `action` answers for `alias`, and name it if the command chose it among several."""
        is_named = len(aliases_of(options["database"])) > 1
        if is_named:
            self._heading(options, alias, is_first=True)
        try:
            with exit_codes():
                text, document, failure = action(alias)
            if options["format"] == "json":
                is_extended = is_named and isinstance(document, dict)
                self.stdout.write(as_json({"database": alias, **document} if is_extended else document))
            elif text:
                self.stdout.write(text)
            if failure is not None:
                raise failure
        except CommandError as error:
            if not is_named:
                raise
            raise CommandError(f"database {alias}: {error}", returncode=error.returncode) from error

    def _heading(self, options: Mapping[str, Any], alias: str, *, is_first: bool) -> None:
        # Written before the work, so that a question, a warning or a long wait appears under its database.
        if options["format"] != "json":
            self.stdout.write(("" if is_first else "\n") + f"database {alias}", self.style.MIGRATE_HEADING)
            self.stdout.flush()


def aliases_of(given: str | None) -> tuple[str, ...]:
    return (alias_of(given),) if given else databases.aliases()


def alias_of(given: str | None) -> str:
    """Return the alias to work on, or raise `CommandError` if it is not one of tenantfair's databases.

    Invalid settings raise `ConfigurationError`, whatever alias was given.
    """
    settings = get_settings()
    alias = given or settings.database
    require_alias(alias)
    try:
        return databases.known(alias)
    except UnknownDatabase as error:
        raise CommandError(f"--database: {error}", returncode=EXIT_USAGE) from error


def require_alias(alias: str) -> None:
    if alias not in connections:
        raise CommandError(f"--database must name a key of DATABASES, not {alias!r}", returncode=EXIT_USAGE)


def checked_alias(given: str | None) -> str:
    """Return the alias to work on, after verifying its schema. Use it inside `exit_codes()`."""
    alias = alias_of(given)
    schema.verify(alias)
    return alias


def parse_option(value: Any, read: Callable[[str], Any], prefix: str = "") -> Any:
    """Return `read(value)` if `value` is text, for values that argparse has not read.

    `call_command()` passes keywords on as they are. An invalid value raises `CommandError`.
    """
    try:
        return read(value) if isinstance(value, str) else value
    except ArgumentTypeError as error:
        raise CommandError(f"{prefix}{error}", returncode=EXIT_USAGE) from error


def typed_tenant(text: str) -> str:
    """Return `text` as a tenant id, in NFC because some terminals send an accent as a separate character."""
    return validate_tenant(unicodedata.normalize("NFC", text))


def unknown_tenant_warning(tenant_id: str | None, alias: str) -> str | None:
    if tenant_id is None or is_known(tenant_id, using=alias):
        return None
    return f"Warning: no run has named the tenant {quoted(tenant_id)}.{suggestion(tenant_id, alias)}"


def suggestion(tenant_id: str, alias: str) -> str:
    """Return a sentence to append that suggests what a mistyped `tenant_id` may mean, or ""."""
    if instead := _MEANT_INSTEAD.get(tenant_id.strip("()").lower()):
        return f" {instead}"
    near = similar_tenants(tenant_id, using=alias)
    return f" Did you mean {' or '.join(map(quoted, near))}?" if near else ""
