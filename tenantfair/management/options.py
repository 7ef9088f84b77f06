"""Shows the scheduling options in the commands' tables. What is not in use is left out."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tenantfair.core.display import quoted, scope_label
from tenantfair.management.base import as_table
from tenantfair.policy import DefaultPolicy, Inspection, TenantOptions

OPTION_HEADER: Final = ("WEIGHT", "RATE", "BURST", "PARENT", "PAUSED")


def option_cells(options: TenantOptions | Inspection) -> list[object]:
    """Return the cells under `OPTION_HEADER`; None for an option that is not set."""
    return [
        None if options.weight == 1 else options.weight,
        options.rate,
        options.burst,
        None if options.parent is None else scope_label(options.parent),
        "yes" if options.paused else None,
    ]


def table_of_used(header: Sequence[str], rows: Sequence[Sequence[object]], *, always: int) -> str:
    """Return a table of the first `always` columns, and of the others in which some row has a value."""
    used = [i for i in range(len(header)) if i < always or any(row[i] is not None for row in rows)]
    return as_table([header[i] for i in used], [[row[i] for i in used] for row in rows])


def domain_lines(default: DefaultPolicy) -> list[str]:
    """Return a line for each option of the whole domain that is in use."""
    caps = ", ".join(f"{quoted(queue)} {cap}" for queue, cap in sorted(default.queue_caps.items()))
    lines = [
        (default.paused, "the domain is paused: nothing starts"),
        (default.paused_queues, f"paused queues: {', '.join(map(quoted, default.paused_queues))}"),
        (default.share == "slots", "share: slots"),
        (default.rate, f"default rate: {default.rate}"),
        (default.burst, f"default burst: {default.burst}"),
        (default.lease_recovery == "manual", "lease recovery: manual"),
        (caps, f"queue caps: {caps}"),
    ]
    return [line for is_used, line in lines if is_used]
