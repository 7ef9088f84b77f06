"""Formats what the commands print: JSON, tables, and the scheduling options that are in use."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, is_dataclass
from datetime import datetime, timedelta
from typing import Any, Final
from uuid import UUID

from tenantfair.conf import get_settings
from tenantfair.conf.values import MAX_CAP
from tenantfair.core.display import is_visible, printable, quoted, scope_label, width
from tenantfair.policy import DefaultPolicy, Inspection, TenantOptions
from tenantfair.policy.options import SCHEDULING, UNLIMITED, UNLIMITED_TEXT, Option

# The pause comes before the rarer options.
_COLUMNS: Final = sorted(SCHEDULING, key=lambda option: option.kind in {"quota", "queues", "queue_rates"})
OPTION_HEADER: Final = (*(option.name.upper().replace("_", " ") for option in _COLUMNS), "QUEUE PAUSES")
_ABOUT_TENANTS: Final = ("TENANT", "SOURCE", "MODE", "SCAN BUDGET")


def as_json(value: Any) -> str:
    """Return `value` as indented JSON text, with invisible characters as JSON escapes."""
    text = json.dumps(value, indent=2, ensure_ascii=False, default=json_value)
    return "".join(char if char == "\n" or is_visible(char) else json.dumps(char)[1:-1] for char in text)


def json_value(value: Any) -> object:
    """Return a dataclass as a dict, a time or an id as text, a duration in seconds, and the rest as it is."""
    if is_dataclass(type(value)):
        return asdict(value)
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, datetime):
        return value.isoformat()
    return str(value) if isinstance(value, UUID) else value


def as_table(header: Sequence[str], rows: Sequence[Sequence[object]]) -> str:
    """Return aligned columns, the first to the left and the others to the right; None prints as a dash."""
    if not get_settings().has_tenants:
        header, rows = _without_tenants(header, rows)
    cells = [header, *(["-" if value is None else printable(str(value)) for value in row] for row in rows)]
    widths = [max(map(width, column)) for column in zip(*cells, strict=True)]
    lines = []
    for line in cells:
        gaps = [" " * (most - width(cell)) for cell, most in zip(line, widths, strict=True)]
        right = (gap + cell for gap, cell in zip(gaps[1:], line[1:], strict=True))
        lines.append("  ".join([line[0] + gaps[0], *right]).rstrip())
    return "\n".join(lines)


def _without_tenants(
    header: Sequence[str], rows: Sequence[Sequence[object]]
) -> tuple[list[str], list[list[object]]]:
    """Drop the columns about tenants unless they tell rows apart, and show the highest cap as none."""
    kept = [
        i
        for i, name in enumerate(header)
        if name.upper() not in _ABOUT_TENANTS or len({row[i] for row in rows}) > 1
    ]
    return [header[i] for i in kept], [[None if row[i] == MAX_CAP else row[i] for i in kept] for row in rows]


def counted(number: int, noun: str = "run") -> str:
    """Return a number with its noun, such as "1,200 runs"."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def option_cells(
    options: TenantOptions | Inspection, inactive: Mapping[str, Mapping[str, Any]]
) -> list[object]:
    """Return the cells under `OPTION_HEADER`; None for an option that is not set.

    `inactive` has the tenant's `queue_caps` and `queue_rates` in queues that have no entry in the settings.
    """
    cells = {option.name: _option_cell(option, getattr(options, option.name)) for option in _COLUMNS}
    if options.paused_until is not None:
        cells["paused"] = f"until {options.paused_until.isoformat(timespec='seconds')}"
    for name, unused in inactive.items():
        texts = (
            f"{printable(queue)}={_queue_value(value)}{' (inactive)' if queue in unused else ''}"
            for queue, value in sorted({**getattr(options, name), **unused}.items())
        )
        cells[name] = ", ".join(texts) or None
    return [*cells.values(), ", ".join(_queue_pause(options, each) for each in options.queue_pauses) or None]


def _queue_pause(options: TenantOptions | Inspection, queue: str) -> str:
    end = options.queue_pauses[queue]
    until = "" if end is None else f" until {end.isoformat(timespec='seconds')}"
    return f"{printable(queue)}{until}{' (hold)' if queue in options.held_queues else ''}"


def _queue_value(value: int | Mapping[str, Any]) -> str:
    """Return a cap, or a rate with its burst, as the command takes it."""
    if isinstance(value, int):
        return str(value)
    return f"{value.get('rate', '')}:{value.get('burst', '')}".removesuffix(":")


def _option_cell(option: Option, value: Any) -> object:
    if value == option.default:
        return None
    if option.kind == "switch":
        return "yes"
    if option.kind == "quota" and value == UNLIMITED:
        return UNLIMITED_TEXT
    return scope_label(value) if option.kind == "tenant" else value


def table_of_used(header: Sequence[str], rows: Sequence[Sequence[object]], *, always: int) -> str:
    """Return a table of the first `always` columns, and of the others in which some row has a value."""
    used = [i for i in range(len(header)) if i < always or any(row[i] is not None for row in rows)]
    return as_table([header[i] for i in used], [[row[i] for i in used] for row in rows])


def domain_lines(default: DefaultPolicy) -> list[str]:
    """Return a line for each option of the whole domain that is in use."""
    caps = ", ".join(f"{quoted(queue)} {cap}" for queue, cap in sorted(default.queue_caps.items()))
    rates = ", ".join(
        f"{quoted(queue)} {_queue_value(each)}" for queue, each in sorted(default.queue_rates.items())
    )
    quota = get_settings().default_max_backlog
    lines = [
        (default.paused, "all tenants are paused: nothing starts"),
        (default.paused_queues, f"paused queues: {', '.join(map(quoted, default.paused_queues))}"),
        (default.paused_tasks, f"paused tasks: {', '.join(map(quoted, default.paused_tasks))}"),
        (default.share == "slots", "share: slots"),
        (default.rate, f"default rate: {default.rate}"),
        (default.burst, f"default burst: {default.burst}"),
        (quota, f"default max backlog: {quota}"),
        (default.lease_recovery == "manual", "lease recovery: manual"),
        (caps, f"queue caps: {caps}"),
        (rates, f"queue rates: {rates}"),
    ]
    for queue, limit in default.queue_limits.items():
        parts = ", ".join(f"{name} {value}" for name, value in asdict(limit).items() if value)
        lines.append((True, f"limit of the queue {quoted(queue)}: {parts}"))
    for queue, end in default.queue_pause_ends.items():
        lines.append((True, f"the queue {quoted(queue)} resumes at {end.isoformat(timespec='seconds')}"))
    return [line for is_used, line in lines if is_used]
