"""System checks. Their ids are stable.

Checks that ask the database run only for the aliases they are given, as `check --database` and `migrate` do.
No check reports unapplied migrations: Django does, and `migrate` must pass the checks to apply them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from importlib.util import find_spec
from typing import Any

import django
import psycopg
from asgiref.sync import iscoroutinefunction
from django.apps import AppConfig, apps
from django.conf import settings as django_settings
from django.core.checks import CheckMessage, Error, Tags, Warning, register
from django.db import connections, router
from django.db.backends.base.base import BaseDatabaseWrapper
from django.utils.module_loading import import_string

from tenantfair import frameworks, schema
from tenantfair.backend import Options, TenantFairBackend, schema_problem
from tenantfair.checks.hints import HINTS
from tenantfair.compat import InvalidTaskBackend
from tenantfair.conf import get_settings, tenant_model
from tenantfair.conf.values import Settings
from tenantfair.core.cron import misleading_step
from tenantfair.core.values import queue_problem
from tenantfair.databases import load_map
from tenantfair.db import Database, internals
from tenantfair.db.integrations import cached_by_cacheops
from tenantfair.db.tenant_schemas import in_public_schema, version_problem
from tenantfair.exceptions import ConfigurationError
from tenantfair.immediate import ImmediateBackend
from tenantfair.models import Run
from tenantfair.periodic.entries import InvalidEntry, read_named


def register_checks() -> None:
    """Register all checks with Django; calling it again changes nothing."""
    register(check_settings, "tenantfair")
    register(check_connection, "tenantfair")
    register(check_tasks, "tenantfair")
    register(check_periodic, "tenantfair")
    register(check_tenant_model, "tenantfair")
    register(check_apps, "tenantfair")
    register(check_libraries, "tenantfair")
    register(check_frameworks, "tenantfair")
    register(check_database, "tenantfair", Tags.database)
    register(check_deployment, "tenantfair", deploy=True)
    # Django prefers psycopg 3, so installing tenantfair has changed the driver of a project on psycopg2.
    register(check_driver, "tenantfair", deploy=find_spec("psycopg2") is None)


def _message(check_id: str, detail: str) -> CheckMessage:
    level = Error if check_id.startswith("tenantfair.E") else Warning
    return level(detail, hint=HINTS[check_id], id=check_id)


def _settings() -> Settings | None:
    """Return the settings, or None if they are invalid, which `check_settings()` reports."""
    try:
        return get_settings()
    except ConfigurationError:
        return None


def check_settings(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check the settings and the tenant middleware (E001, E004, W013)."""
    try:
        settings = get_settings()
        if settings.database_for_tenant is not None:
            load_map(settings.database_for_tenant)
        frameworks.enabled()
        frameworks.require_chosen_pool()
    except ConfigurationError as error:
        return [_message("tenantfair.E001", str(error))]
    messages = [_message("tenantfair.W013", each) for each in frameworks.ignored_keys()]
    if problem := _middleware_problem(settings.tenant_from_request):
        messages.append(_message("tenantfair.E004", problem))
    return messages


def _is_dormant(settings: Settings) -> bool:
    """Return whether no run is stored, as in test settings with SQLite and an immediate backend."""
    return _is_foreign(settings.database) and not any(_our_entries(storing=True))


def _middleware_problem(path: str | None) -> str | None:
    if path is None:
        if "tenantfair.middleware.TenantMiddleware" in django_settings.MIDDLEWARE:
            return "MIDDLEWARE has TenantMiddleware, but TENANT_FROM_REQUEST is not set"
        return None
    try:
        function = import_string(path)
    except ImportError:
        function = None
    if not callable(function):
        return f"there is no callable at {path!r}"
    return f"the callable at {path!r} is asynchronous" if iscoroutinefunction(function) else None


def _our_entries(*, storing: bool = False) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the alias and the parameters of each entry of TASKS with a backend of tenantfair.

    `storing` leaves out the immediate backend.
    """
    for alias, params in getattr(django_settings, "TASKS", {}).items():
        try:
            backend = import_string(params["BACKEND"])
        except (ImportError, KeyError):
            continue  # Django's own check reports it.
        is_ours = isinstance(backend, type) and issubclass(backend, TenantFairBackend)
        if is_ours and not (storing and issubclass(backend, ImmediateBackend)):
            yield alias, params


def _aliases(settings: Settings) -> list[str]:
    """Return the aliases that hold runs: those of the settings, then those that entries of TASKS name."""
    aliases = dict.fromkeys(settings.aliases)
    for alias, params in _our_entries():
        try:
            database = Options.of(params.get("OPTIONS", {}), alias).database
        except InvalidTaskBackend:
            continue  # E101 reports it.
        if database is not None:
            aliases[database] = None
    return list(aliases)


def check_connection(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check each alias's vendor, driver and routing without connecting (E003, E005, E006, W002, W003)."""
    settings = _settings()
    if settings is None or _is_dormant(settings):
        return []
    messages = [message for alias in _aliases(settings) for message in _alias_messages(alias, settings)]
    listening = settings.listen_database
    if listening is not None and listening not in _aliases(settings) and _is_foreign(listening):
        messages.append(_vendor_error(listening))
    return messages


def _alias_messages(alias: str, settings: Settings) -> Iterator[CheckMessage]:
    if _is_foreign(alias):
        yield _vendor_error(alias)
        return
    yield from _driver_messages(connections[alias])
    # migrate_schemas runs the checks in each tenant's schema, where shared apps have no tables.
    with in_public_schema():
        is_allowed = router.allow_migrate_model(alias, Run)
    if not is_allowed:
        yield _message("tenantfair.E006", f"no router allows tenantfair's tables on the alias {alias!r}")
    # A router returns one alias only; queries for another domain name their alias explicitly.
    if settings.aliases == (alias,):
        for question, answer in (("read", router.db_for_read(Run)), ("write", router.db_for_write(Run))):
            if answer != alias:
                detail = f"db_for_{question}() answers {answer!r}, but runs are in {alias!r}"
                yield _message("tenantfair.W002", detail)


def _vendor_error(alias: str) -> CheckMessage:
    return _message("tenantfair.E003", f'DATABASES["{alias}"] is {connections[alias].display_name}')


def _driver_messages(connection: BaseDatabaseWrapper) -> Iterator[CheckMessage]:
    # Imports psycopg, which a project on another database need not have.
    from django.db.backends.postgresql.psycopg_any import IsolationLevel, is_psycopg3  # noqa: PLC0415

    if not is_psycopg3:
        yield _message("tenantfair.E005", f"the alias {connection.alias!r} runs on psycopg2")
    level = connection.settings_dict["OPTIONS"].get("isolation_level")
    if level is not None and level != IsolationLevel.READ_COMMITTED:
        yield _message("tenantfair.W003", f"the alias {connection.alias!r} sets isolation_level {level!r}")


def check_tasks(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check that TASKS uses tenantfair, can enter schemas, and has the queues (W001, E013, E014, W006)."""
    settings = _settings()
    if not any(_our_entries()) and not (settings and settings.frameworks):
        return [_message("tenantfair.W001", "no entry of TASKS uses tenantfair")]
    if settings is None:
        return []
    if problem := version_problem():
        return [_message("tenantfair.E014", problem)]
    if problem := schema_problem():
        return [_message("tenantfair.E013", problem)]
    names = [*settings.queue_caps, *settings.queue_rates, *settings.queue_limits]
    names += [*settings.queue_turns, *settings.queue_max_wait]
    problems = map(queue_problem, dict.fromkeys(names))
    return [_message("tenantfair.W006", problem) for problem in problems if problem]


def check_periodic(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check the schedule, task, tenants and arguments of each entry of PERIODIC (E011, W008)."""
    settings = _settings()
    messages: list[CheckMessage] = []
    for name, raw in ({} if settings is None else settings.periodic).items():
        try:
            read_named(name, raw).run()
        except InvalidEntry as error:
            messages.append(_message("tenantfair.E011", f"TENANTFAIR['PERIODIC'][{name!r}]: {error}"))
        else:
            if doubt := misleading_step(raw.get("cron") or ""):
                messages.append(_message("tenantfair.W008", f"TENANTFAIR['PERIODIC'][{name!r}]: {doubt}"))
    return messages


def check_tenant_model(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check that TENANT_MODEL names a model and a unique field (E012)."""
    if _settings() is None:
        return []
    try:
        tenant_model()
    except ConfigurationError as error:
        return [_message("tenantfair.E012", str(error))]
    return []


def check_apps(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check that cacheops leaves our models alone, and that django_tasks is installed (E010, W004)."""
    messages: list[CheckMessage] = []
    if cached := cached_by_cacheops():
        messages.append(_message("tenantfair.E010", f"CACHEOPS caches queries of {', '.join(cached)}"))
    # A project that has only another framework's tasks does not use the backport's app.
    if django.VERSION < (6,) and any(_our_entries()) and not apps.is_installed("django_tasks"):
        messages.append(_message("tenantfair.W004", "django_tasks is not in INSTALLED_APPS"))
    return messages


def check_deployment(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check for a retention and a time limit (W009, W010)."""
    settings = _settings()
    if settings is None or _is_dormant(settings):
        return []
    others = _frameworks()
    messages = [message for framework in others for message in framework.check_deployment()]
    if "completed" not in settings.retention:
        detail = "TENANTFAIR['RETENTION'] has no age for completed runs, so they are never deleted"
        messages.append(_message("tenantfair.W009", detail))
    are_limited = others and all(framework.has_time_limit() for framework in others)
    if settings.default_timeout is None and (not are_limited or any(_our_entries())):
        task = "task of django.tasks" if are_limited else "task"
        detail = f"TENANTFAIR['DEFAULT_TIMEOUT'] is not set, so a {task} that hangs never frees its thread"
        messages.append(_message("tenantfair.W010", detail))
    return messages


def check_driver(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check that psycopg is compiled (W011)."""
    settings = _settings()
    if settings is None or _is_dormant(settings) or psycopg.pq.__impl__ != "python":
        return []
    detail = "psycopg runs in pure Python, which slows all queries of the project"
    return [_message("tenantfair.W011", detail)]


def check_libraries(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check that the installed libraries have the undocumented names that this package uses (W012)."""
    return [_message("tenantfair.W012", problem) for problem in internals.describe_missing()]


def _frameworks() -> list[frameworks.Framework]:
    try:
        return list(frameworks.enabled().values())
    except ConfigurationError:
        return []  # E001 reports it.


def check_frameworks(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    return [message for framework in _frameworks() for message in framework.check()]


def check_database(
    app_configs: Sequence[AppConfig] | None, databases: Sequence[str] | None = None, **_: Any
) -> list[CheckMessage]:
    """Connect to the databases, and check their servers and installed objects (E007 to E009, W003, W005)."""
    settings = _settings()
    if settings is None:
        return []
    asked = [alias for alias in _aliases(settings) if alias in (databases or ())]
    messages = [message for alias in asked for message in _database_messages(alias)]
    for framework in _frameworks():
        with_runs = [alias for alias in asked if not _is_foreign(alias) and schema.has_tables(alias)]
        messages += framework.check_runs(with_runs)
    pair = {settings.database, settings.listen_database or settings.database}
    can_compare = len(pair) == 2 and pair <= set(databases or ()) and not any(map(_is_foreign, pair))
    if can_compare and len({Database(alias).one("database_identity") for alias in pair}) > 1:
        detail = f"the aliases {settings.listen_database!r} and {settings.database!r} are different databases"
        messages.append(_message("tenantfair.W005", detail))
    return messages


def _is_foreign(alias: str) -> bool:
    return connections[alias].vendor != "postgresql"


def _database_messages(alias: str) -> list[CheckMessage]:
    if _is_foreign(alias) or not router.allow_migrate_model(alias, Run):
        return []
    messages: list[CheckMessage] = []
    version, encoding, isolation = Database(alias).one("server_facts")
    if version < schema.MIN_SERVER_VERSION:
        messages.append(_message("tenantfair.E007", f"the server is PostgreSQL {version // 10_000}"))
    if encoding != "UTF8":
        messages.append(_message("tenantfair.E008", f"the server encoding is {encoding}"))
    if isolation != "read committed":
        messages.append(_message("tenantfair.W003", f"transactions on {alias!r} start at {isolation}"))
    if schema.has_tables(alias) and not schema.pending_migrations(alias):
        messages += (_message("tenantfair.E009", problem) for problem in schema.object_problems(alias))
    return messages
