"""Describes the public API of the installed package, in the form of the tables in public-api.md.

`python -m tests.api.surface` prints the tables. It needs DATABASE_URL to name a migrated database.
"""

from __future__ import annotations

import argparse
import ast
import dataclasses
import enum
import inspect
import os
import re
import textwrap
import typing
from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from functools import cached_property
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

import django
from django.apps import apps
from django.contrib import admin
from django.core.management import get_commands, load_command_class
from django.core.management.base import BaseCommand
from django.db import connection, models
from django.utils.module_loading import import_string
from prometheus_client.parser import text_string_to_metric_families

import tenantfair

MODULES = [
    f"tenantfair.{name}"
    for name in (
        *("backend", "tenants", "middleware", "execution", "signals", "exceptions", "testing"),
        *("immediate", "runs", "policy", "models", "worker", "claim"),
        *("admin", "audit", "leases", "moving", "doctor", "certify"),
        *("metrics", "monitoring", "monitoring.prometheus", "contrib.django_tenants", "contrib.sentry"),
        "frameworks",
    )
]
OTHER_NAMES = (
    "InvalidTask",
    "RunContext",
    "task",
    "process_kind",
    "apps.TenantFairConfig",
    "compat.task",
    "conf.get_settings",
)
# A run's errors, a pickled task and a migration name these by the module that defined them.
STORED_PATHS = (
    "certify.errors.RecordingFailed",
    "certify.errors.RecordingLeft",
    "certify.errors.RecordingNotAllowed",
    "databases.InTransit",
    "doctor.repair.RepairBlocked",
    "execution.context.AttemptEnded",
    "execution.control.TaskInterrupted",
    "execution.resolve.UnknownTask",
    "periodic.entries.InvalidEntry",
    "run_ids.new_run_id",
    "tenant_task.TenantTask",
    "tenant_task._unpickle",
)
# Members and optional parameters of public names that only the package uses. No page describes them.
_INTERNAL = {
    "Call": {"was_blocked"},
    "ClaimBatch": {"set_aside"},
    "Explanation": {"advice_for_reason", "missing_worker"},
    "Figures": {"__init__", "among", "among_runs", "using"},
    "Lease": {"waited"},
    "LeaseMonitor": {"backoff", "control", "excuses", "expects_other_code", "meter"},
    "Legacy": {"decode", "plan"},
    "PartlyEnqueued": {"like"},
    "Retry": {"backoff", "route", "wait"},
    "Snoozed": {"route", "unless_signalled"},
    "TenantFair": {"decode", "plan"},
    "TenantLoad": {"__init__", "counts"},
    "UnknownTask": {"from_error"},
    "Wait": {"unexplained"},
    "Worker": {
        *("is_asked_to_stop", "is_healthy", "is_incomplete", "owns_process", "pass_on_signals", "plan"),
        *("retire", "supervisor_pid", "tasks_left", "wants_successor"),
        *("began_at", "is_retiring", "isolate_with", "has_siblings"),
        *("pool", "process_max_tasks", "reloads"),
    },
    "execute": {"caches"},
}
# Apart from these, only records and exceptions have public instance attributes.
_INSTANCE_ATTRIBUTES = {"Worker": {"finished"}}
# The name of an event in `extra`, after a level, or as the first argument of a method of an `EventLog`.
_LOG_EVENT = re.compile(
    r'(?:"event": |_extra\(|_warn\(|\babout\(|logging\.[A-Z]+,\s+|log\.log\(\s*[\w.]+,\s*|log\.[a-z]+\(\s*)'
    r'"(\w+)"'
)


class Fact(NamedTuple):
    """One row of a table, such as the bases of an exception or the signature of a function."""

    name: str
    aspect: str
    values: tuple[str, ...]


def describe() -> dict[str, list[Fact]]:
    """Return the facts of the API by the heading of their table."""
    tables = {name: _module(name) for name in MODULES} | {
        "Other names": _importable(OTHER_NAMES),
        "Stored paths": _importable(STORED_PATHS),
        "Settings": _settings(),
        "Celery": _celery(),
        "Commands": _commands(),
        "Metrics": _metrics(),
        "Checks, findings and logs": _identifiers(),
        "Admin": _admin(),
        "SQL": _sql(),
    }
    return {
        heading: [Fact(name, aspect, tuple(values)) for name, aspect, values in rows]
        for heading, rows in tables.items()
    }


# Python


def _module(name: str) -> Iterator[tuple]:
    module = import_module(name)
    for exported in sorted(module.__all__):
        yield from _object(exported, getattr(module, exported))


def _importable(paths: tuple[str, ...]) -> Iterator[tuple]:
    for path in paths:
        with suppress(ImportError):
            import_string(f"tenantfair.{path}")
            yield f"tenantfair.{path}", "exists", ()


def _object(name: str, exported: Any) -> Iterator[tuple]:
    if typing.get_origin(exported):
        yield name, "one of", [getattr(each, "__name__", each) for each in typing.get_args(exported)]
    elif inspect.isclass(exported):
        yield from _class(name, exported)
    elif callable(exported):
        yield _function(name, exported)
    elif isinstance(exported, (int, str)) and name != "SCOPE_PATTERN":
        yield name, "value", [repr(exported)]
    elif isinstance(exported, (tuple, frozenset)) and all(isinstance(each, str) for each in exported):
        yield name, "members", sorted(exported)
    else:
        yield name, "exists", ()


def _class(name: str, cls: type) -> Iterator[tuple]:
    from tenantfair.backend import TenantTask

    ours = [base for base in cls.__mro__ if base.__module__.startswith("tenantfair.")]
    if issubclass(cls, enum.Enum):
        yield name, "members", cls.__members__
        return
    if issubclass(cls, models.Model):
        yield name, "table", [cls._meta.db_table]
        yield name, "fields", [field.name for field in cls._meta.fields]
        return
    yield name, "exists", ()
    if cls.__module__.startswith("tenantfair.admin"):
        return  # their members implement Django's ModelAdmin
    members = {key: member for base in reversed(ours) for key, member in vars(base).items()}
    attributes = _assigned_by(members.get("__init__"))
    if issubclass(cls, BaseException):
        yield name, "bases", [base.__name__ for base in cls.__mro__[1:-2]]
    else:
        attributes &= _INSTANCE_ATTRIBUTES.get(name, set())
    internal = _INTERNAL.get(name, set())
    # The fields of a task are Django's, and differ between its versions.
    if cls is not TenantTask and members.keys() & {"__init__", "__new__"}:
        fields = getattr(cls, "__dataclass_fields__", getattr(cls, "_fields", ()))
        attributes |= set(fields)
        if "__init__" not in internal:
            yield name, "record" if fields else "call", _function(name, cls)[2]
    for key, member in members.items():
        if key.startswith("_") or key in internal:
            continue
        if isinstance(member, (property, cached_property)):
            attributes.add(key)
        elif inspect.isfunction(getattr(member, "__func__", member)):
            yield _function(f"{name}.{key}", getattr(cls, key))
    yield name, "attributes", sorted(key for key in attributes - internal if not key.startswith("_"))


def _assigned_by(constructor: Any) -> set[str]:
    try:
        tree = ast.parse(textwrap.dedent(inspect.getsource(constructor)))
    except (OSError, TypeError):  # generated by a dataclass, or inherited
        return set()
    return {
        node.attr
        for node in ast.walk(tree)
        if isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Store)
        and getattr(node.value, "id", None) == "self"
    }


class _Source(str):
    """A default that a signature shows without quotes."""

    __repr__ = str.__str__


def _function(name: str, function: Any) -> tuple:
    parameters = [
        each.replace(annotation=each.empty, default=_default(each.default))
        for each in inspect.signature(function).parameters.values()
        if each.name != "self" and (each.default is each.empty or each.name not in _INTERNAL.get(name, ()))
    ]
    aspect = "async call" if inspect.iscoroutinefunction(function) else "call"
    return name, aspect, [str(inspect.Signature(parameters))]


def _default(value: Any) -> Any:
    if value is inspect.Parameter.empty or isinstance(value, (type(None), int, float, str, tuple, timedelta)):
        return value
    return _Source(value.name if isinstance(value, enum.Enum) else "...")


# Settings and commands


def _settings() -> Iterator[tuple]:
    from tenantfair import conf, defaults
    from tenantfair.conf import get_settings

    for version, values in defaults.BY_VERSION.items():
        yield f"DEFAULTS {version}", "value", [repr(dict(values))]
    for field in dataclasses.fields(get_settings()):
        if field.name == "frameworks":
            yield from ((name.upper(), "exists", ()) for name in conf.installed_frameworks())
            continue
        if field.name == "automatic":
            continue
        yield field.name.upper(), "exists", ()
        if field.default is not dataclasses.MISSING:
            yield field.name.upper(), "default", [repr(field.default)]


def _celery() -> Iterator[tuple]:
    from tenantfair.contrib.celery import exceptions, messages, options

    yield "broker and result URL", "value", [options.URL]
    yield "CELERY", "members", options._KEYS
    yield "start of the bridge's task paths", "value", [f"{options.NAME}:{messages.OWN_TASKS}"]
    for error in (exceptions.NotSupported, exceptions.ResultLost):
        yield from _class(f"{error.__module__}.{error.__name__}", error)


def _commands() -> Iterator[tuple]:
    from tenantfair.management import base

    yield "wrong usage", "exit code", [str(base.EXIT_USAGE)]
    yield "unfit settings or schema", "exit code", [str(base.EXIT_CONFIG)]
    yield "interrupted", "exit code", [str(base.EXIT_INTERRUPTED)]
    djangos = set(BaseCommand().create_parser("manage.py", "any")._option_string_actions)
    for name in sorted(name for name, app in get_commands().items() if app == "tenantfair"):
        yield from _parser(name, load_command_class("tenantfair", name).create_parser("", name), djangos)


def _parser(name: str, parser: argparse.ArgumentParser, djangos: set[str]) -> Iterator[tuple]:
    arguments = [
        action.dest if action.required and action.nargs != "*" else f"{action.dest}=..."
        for action in parser._actions
        if not action.option_strings
    ]
    required = [action.dest for action in parser._actions if action.option_strings and action.required]
    parameters = [*arguments, *(["/"] if arguments else []), *(["*"] if required else []), *required]
    yield name, "call", [f"({', '.join(parameters)})"]
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for word, subparser in action.choices.items():
                yield from _parser(f"{name} {word}", subparser, djangos)
            continue
        default = "..." if action.default is argparse.SUPPRESS else repr(_default(action.default))
        for option in action.option_strings:
            if option not in djangos:
                values = [f"{action.dest}={default}", *map(str, action.choices or ())]
                yield f"{name} {option}", "flag" if action.nargs == 0 else "option", values


# What operators watch


def _metrics() -> Iterator[tuple]:
    from tenantfair import metrics

    for family in metrics.FAMILIES:
        yield family.name, "labels", sorted(family.labels)
        for label, values in family.labels.items():
            yield f"{family.name}{{{label}}}", "one of", values
    for family in text_string_to_metric_families(metrics.render()):
        if family.type == "histogram":
            yield family.name, "buckets", [each.labels["le"] for each in family.samples if each.labels]
    yield from _gauges()


def _gauges() -> Iterator[tuple]:
    from tenantfair.monitoring.prometheus import DomainCollector

    collector = DomainCollector(timeout=60)
    scraped = {family.name: family.samples for family in collector.collect()}
    for family in collector.describe():
        family.add_metric([""] * 9, 0)  # a family shows its labels only in a sample
        labels = family.samples[0].labels
        yield family.name, "labels", sorted(labels)
        for label in sorted(labels.keys() - {"database", "tenant"}):
            values = dict.fromkeys(sample.labels[label] for sample in scraped.get(family.name, ()))
            yield f"{family.name}{{{label}}}", "one of", values


def _identifiers() -> Iterator[tuple]:
    from tenantfair import checks, doctor

    of_backends = re.findall(r'"(tenantfair\.[EW]\d{3})"', _source())
    yield "system checks", "ids", sorted({*(check.id for check in checks.CHECKS.values()), *of_backends})
    yield "doctor findings", "ids", [kind.id for kind in doctor.KINDS.values()]
    yield "loggers", "ids", sorted(set(re.findall(r'getLogger\("(tenantfair[\w.]*)"\)', _source())))
    yield "log events", "ids", sorted(log_events())


def log_events() -> set[str]:
    """Return the events that the package's source logs."""
    return set(_LOG_EVENT.findall(_source()))


def _source() -> str:
    return "".join(path.read_text() for path in Path(tenantfair.__file__).parent.rglob("*.py"))


def _admin() -> Iterator[tuple]:
    for model in apps.get_app_config("tenantfair").get_models():
        meta = model._meta
        codes = [f"{verb}_{meta.model_name}" for verb in meta.default_permissions]
        yield model.__name__, "permissions", [*codes, *(code for code, _ in meta.permissions)]
        if admin.site.is_registered(model):
            for url in admin.site.get_model_admin(model).get_urls():
                if url.name:
                    yield f"admin:{url.name}", "path", [f"tenantfair/{meta.model_name}/{url.pattern}"]


def _sql() -> Iterator[tuple]:
    for name in ("tenantfair_claim", "tenantfair_fold"):
        with connection.cursor() as cursor:
            cursor.execute(
                "SELECT pg_get_function_identity_arguments(oid), pg_get_function_result(oid)"
                " FROM pg_proc WHERE oid = %s::regproc",
                [name],
            )
            arguments, result = cursor.fetchone()
        yield name, "arguments", arguments.split(", ") if arguments else ()
        yield name, "returns", result.removeprefix("TABLE(").removesuffix(")").split(", ")


def render(tables: dict[str, list[Fact]]) -> str:
    """Return the tables as Markdown, without the rows that other rows imply."""
    lines = []
    for heading, facts in tables.items():
        lines += ["", f"### {heading}", "", "| name | what | pinned |", "|---|---|---|"]
        fields = {fact.name: re.findall(r"\w+", fact.values[0]) for fact in facts if fact.aspect == "record"}
        for name, aspect, values in facts:
            shown = [each for each in values if aspect != "attributes" or each not in fields.get(name, ())]
            has_other_rows = any(fact.name == name and fact.values for fact in facts)
            if shown or aspect in {"labels", "arguments"} or (aspect == "exists" and not has_other_rows):
                lines.append(f"| `{name}` | {aspect} | {', '.join(f'`{each}`' for each in shown)} |")
    return "\n".join(lines)


if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "tests.settings")
    django.setup()
    print(render(describe()))
