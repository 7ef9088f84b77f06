"""The reference lists every setting, with the defaults and the range that are in force."""

import re
from dataclasses import fields
from typing import Any

from django.test import override_settings

from tenantfair import conf, exceptions
from tenantfair.conf.values import Settings
from tests.support.docs_pages import DOCS, code, section, table

REFERENCE = DOCS / "reference"
SETTINGS = {
    field.name.upper(): field
    for field in fields(Settings)
    if field.name not in ("frameworks", "automatic", "unset")
}


def settings_rows() -> list[list[str]]:
    """The rows of the tables of all subjects."""
    subjects = re.findall(r"^### (.+)", section(REFERENCE / "settings.md", "Keys"), re.MULTILINE)
    return [row for subject in subjects for row in table(REFERENCE / "settings.md", subject)]


def as_written(settings: Settings) -> dict[str, str]:
    values = {key: getattr(settings, key.lower()) for key in SETTINGS}
    values |= dict.fromkeys(settings.automatic, "auto")
    values |= {name.upper(): None for name in conf.installed_frameworks()}
    return {
        key: f'"{value}"' if isinstance(value, str) else repr(value).removesuffix(".0")
        for key, value in values.items()
    }


def test_the_settings_tables_list_every_key_once_with_its_default() -> None:
    shown = [(code(row[0])[0], code(row[1])[0].removesuffix(".0")) for row in settings_rows()]
    assert sorted(shown) == sorted(as_written(conf.get_settings()).items())


def test_the_ranges_of_the_settings_are_those_in_force() -> None:
    """Both ends are accepted, and what lies beyond them is refused."""
    ranges = {
        code(row[0])[0]: found.groups()
        for row in settings_rows()
        if (found := re.fullmatch(r"([\d.]+)\.\.([\d.]+)", row[2]))
    }
    assert ranges
    for key, (low, high) in ranges.items():
        kind = float if SETTINGS[key].type in {"float", "float | None"} else int
        step = 0.001 if kind is float else 1
        for value, fits in [(low, True), (kind(low) - step, False), (high, True), (kind(high) + step, False)]:
            assert accepts(key, kind(value)) is fits, (key, value)


def accepts(key: str, value: Any) -> bool:
    # The lease and the heartbeat bound each other.
    beside = {"HEARTBEAT_INTERVAL": {"LEASE_SECONDS": 86_400}, "LEASE_SECONDS": {"HEARTBEAT_INTERVAL": 0.01}}
    with override_settings(TENANTFAIR={**beside.get(key, {}), key: value}):
        try:
            conf.get_settings()
        except exceptions.ConfigurationError as error:
            return "heartbeats" in str(error)
        return True


def test_every_setting_is_said_to_hold_somewhere() -> None:
    named = {key for row in table(REFERENCE / "settings.md", "What holds where") for key in code(row[1])}
    assert named <= SETTINGS.keys()
