"""The documentation says what is: its tables match the code, its links lead somewhere.

Examples are run by `test_examples`, the tutorial by `test_tutorial`.
"""

from __future__ import annotations

import argparse
import re
from dataclasses import fields
from importlib import import_module
from inspect import isfunction, signature
from pathlib import Path
from typing import Any, get_args

import pytest
from django.apps import apps
from django.contrib.auth.models import Permission
from django.core.management import load_command_class
from django.core.management.base import BaseCommand, CommandParser
from django.db import connection

from tenantfair import (
    backend,
    certify,
    exceptions,
    metrics,
    policy,
    runs,
    signals,
)
from tenantfair.execution import RunContext, results
from tenantfair.management import base
from tenantfair.management.base import EXIT_INTERRUPTED
from tenantfair.policy import Inspection
from tenantfair.worker import EXIT_DRAINED, EXIT_FORCED, EXIT_UNDRAINED
from tests.support.docs_pages import (
    DOCS,
    INTERNALS,
    ROOT,
    anchors,
    blocks,
    cells,
    code,
    links,
    pages,
    section,
    table,
)
from tests.support.public_api import MODULES, log_events

pytestmark = pytest.mark.slow

REFERENCE = DOCS / "reference"
COMMANDS = REFERENCE / "commands.md"
PYTHON = REFERENCE / "python.md"


def firsts(rows: list[list[str]]) -> list[str]:
    """What stands in backticks in the first column."""
    return [name for row in rows for name in code(row[0])]


# Pages


@pytest.mark.parametrize("page", pages(), ids=lambda page: str(page.relative_to(ROOT)))
def test_every_link_leads_somewhere(page: Path) -> None:
    for target in links(page):
        if target.startswith("https://"):
            continue
        path, _, anchor = target.partition("#")
        found = (page.parent / path).resolve() if path else page
        assert found.is_file(), f"{page.name} links to {target}"
        assert not anchor or anchor in anchors(found), f"{page.name} links to {target}"


def test_the_index_leads_to_every_page() -> None:
    index = DOCS / "index.md"
    listed = {(DOCS / target.partition("#")[0]).resolve() for target in links(index)}
    assert set(DOCS.rglob("*.md")) - {index} <= listed


def test_the_home_page_has_the_line_that_the_site_replaces_with_the_quick_start() -> None:
    (line,) = re.findall(r'_QUICK_START_LINK = "(.+)\\n"', (DOCS / "hooks.py").read_text(encoding="utf-8"))
    assert line in (DOCS / "index.md").read_text(encoding="utf-8").splitlines()


MANUAL = sorted(DOCS.rglob("*.md"))


@pytest.mark.parametrize("page", MANUAL, ids=lambda page: str(page.relative_to(DOCS)))
def test_a_page_neither_links_to_internals_nor_overwrites_the_readers_settings(page: Path) -> None:
    assert not any("internals/" in target for target in links(page))
    if page.name not in {"tutorial.md", "celery.md", "another-queue.md"}:  # these begin without the setting
        assert not any("TENANTFAIR = " in block.text for block in blocks(page))


@pytest.mark.parametrize(
    "page", [*MANUAL, ROOT / "README.md", ROOT / "SECURITY.md"], ids=lambda page: page.name
)
def test_every_function_that_a_page_names_exists(page):
    owners = {name.rpartition(".")[2]: import_module(name) for name in MODULES} | {"context": RunContext}
    named = re.findall(r"`(?:await |tenantfair\.)?(\w+)\.(\w+)\(", page.read_text(encoding="utf-8"))
    assert [
        (owner, name) for owner, name in named if owner in owners and not hasattr(owners[owner], name)
    ] == []


def test_the_contributors_guide_leads_to_every_internal_page() -> None:
    listed = {ROOT / target.partition("#")[0] for target in links(ROOT / "CONTRIBUTING.md")}
    assert set(INTERNALS.glob("*.md")) <= listed


def test_every_decision_is_listed() -> None:
    listed = {
        target for target in links(INTERNALS / "decisions/README.md") if not target.startswith("https://")
    }
    assert {page.name for page in (INTERNALS / "decisions").glob("0*.md")} <= listed


# Commands


def parsers(name: str) -> list[argparse.ArgumentParser]:
    """The parser of one of our commands, and those of its actions."""
    parser = load_command_class("tenantfair", name).create_parser("manage.py", name)
    return [parser, *subparsers(parser).values()]


def subparsers(parser: argparse.ArgumentParser) -> dict[str, Any]:
    return {
        name: chosen
        for action in parser._actions
        if isinstance(action, argparse._SubParsersAction)
        for name, chosen in action.choices.items()
    }


def djangos_own_options() -> set[str]:
    parser: CommandParser = type("Command", (BaseCommand,), {})().create_parser("manage.py", "any")
    return {option for action in parser._actions for option in action.option_strings}


COMMAND_NAMES = sorted(path.stem for path in ROOT.glob("tenantfair/management/commands/tenantfair_*.py"))


@pytest.mark.parametrize("name", COMMAND_NAMES)
def test_the_options_of_a_command_are_those_it_takes(name: str) -> None:
    text = section(COMMANDS, name)
    if like := re.search(r"It takes the options of `(\w+)`", text):
        text = section(COMMANDS, like[1])
    rows = [cells(line)[0] for line in text.splitlines() if line.startswith("| `--")]
    rows += [
        option
        for option, commands, _ in table(COMMANDS, "Common options")
        if (name.removeprefix("tenantfair_") in code(commands)) != commands.startswith("all but")
    ]
    shown = {word.split()[0] for row in rows for word in code(row)}
    taken = {
        option
        for parser in parsers(name)
        for action in parser._actions
        for option in action.option_strings
        if option.startswith("--") and action.help != argparse.SUPPRESS
    }
    assert shown == taken - djangos_own_options()


def test_the_actions_of_caps_are_those_it_takes() -> None:
    shown = [entry.split()[0] for entry in firsts(table(COMMANDS, "tenantfair_caps"))]
    (parser, *_) = parsers("tenantfair_caps")
    assert [word for word in shown if not word.startswith("--")] == list(subparsers(parser))


def test_the_exit_codes_are_those_in_use() -> None:
    used = {EXIT_DRAINED, EXIT_FORCED, EXIT_UNDRAINED, base.EXIT_USAGE, base.EXIT_CONFIG}
    assert {int(number) for number in firsts(table(COMMANDS, "Exit codes"))} == {*used, EXIT_INTERRUPTED}


# Python


def test_the_reasons_of_a_certificate_are_shown() -> None:
    reasons = table(INTERNALS / "fairness.md", "Waits that are not judged")
    assert set(firsts(reasons)) == {reason.name.lower() for reason in list(certify.Reason)[:5]}


def test_every_exception_is_shown_with_what_else_it_is() -> None:
    shown = {name: code(row[1]) for row in table(PYTHON, "Exceptions") for name in code(row[0])}
    roots = (exceptions.TenantFairError, exceptions._RunError)
    expected = {
        name: [kind.__name__ for kind in found.__bases__ if kind not in roots]
        for name, found in vars(exceptions).items()
        if isinstance(found, type) and issubclass(found, exceptions.TenantFairError) and found not in roots
    }
    assert shown == expected


def test_every_reason_of_a_refused_claim_is_shown() -> None:
    results = set(metrics.FAMILIES[0].labels["result"]) - {"ok", "error"}
    assert set(firsts(table(PYTHON, "Reasons of a refused claim"))) == results


def test_every_signal_is_shown() -> None:
    page = DOCS / "reference/telemetry.md"
    assert firsts(table(page, "Signals")) == sorted(signals.__all__, reverse=True)


def test_every_log_event_is_shown() -> None:
    rows = table(DOCS / "reference/telemetry.md", "Log events")
    assert {event for row in rows for event in code(row[1])} == log_events()


def test_the_backends_options_states_and_context_are_shown() -> None:
    options = table(REFERENCE / "settings.md", "Options of the backend")
    assert firsts(options) == [field.name for field in fields(backend.Options)]
    statuses = {code(row[0])[0]: status for row in table(PYTHON, "States") for status in code(row[1])}
    ready = backend.TaskResultStatus.READY
    assert statuses == {state: results._STATUS.get(state, ready).name for state in get_args(runs.State)}
    members = {name.split("(")[0] for name in firsts(table(PYTHON, "The context"))}
    assert {name for name in vars(RunContext) if not name.startswith("_")} <= members


def test_the_states_and_operations_of_runs_are_shown() -> None:
    assert set(firsts(table(PYTHON, "States"))) == {*get_args(runs.State), *get_args(runs.states.Word)}
    shown = {name.split("(")[0] for name in firsts(table(PYTHON, "Runs"))}
    assert shown <= set(runs.__all__)


def test_the_functions_and_fields_of_policy_are_shown() -> None:
    functions = {name for name in policy.__all__ if isfunction(getattr(policy, name))}
    shown = {name.split("(")[0] for name in firsts(table(PYTHON, "Limits"))}
    assert shown == functions
    properties = {name for name, member in vars(Inspection).items() if isinstance(member, property)}
    members = {field.name for field in fields(Inspection)} | properties
    assert set(firsts(table(PYTHON, "Inspection"))) == members


def test_every_public_function_and_task_option_is_named() -> None:
    prose = re.sub(r"(?s)```.*?```", "", PYTHON.read_text(encoding="utf-8"))
    named = set(re.findall(r"\w+", " ".join(code(prose))))
    functions = {
        name
        for module in map(import_module, MODULES)
        for name in getattr(module, "__all__", ())
        if isfunction(getattr(module, name))
    }
    assert functions | set(signature(backend.task_options).parameters) <= named


# Database


@pytest.mark.django_db
def test_the_claims_arguments_are_shown() -> None:
    rows = table(REFERENCE / "sql.md", "tenantfair_claim")
    shown = ", ".join(f"{code(row[0])[0]} {code(row[1])[0]}" for row in rows[:6])
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT pg_get_function_identity_arguments(oid) FROM pg_proc WHERE proname = 'tenantfair_claim'"
        )
        assert cursor.fetchall() == [(shown,)]


@pytest.mark.django_db
def test_the_permissions_are_shown() -> None:
    ours = {
        f"tenantfair.{permission}"
        for model in apps.get_app_config("tenantfair").get_models()
        for permission, _ in model._meta.permissions
    }
    on_the_page = firsts(table(DOCS / "on-call/admin.md", "Permissions"))
    assert ours <= set(on_the_page)
    existing = {f"tenantfair.{permission.codename}" for permission in Permission.objects.all()}
    assert set(on_the_page) <= existing
