"""Divides a command's threads between the workers that lend and the reserve, for RESERVE_PROCESS."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tenantfair.worker.config import Position, WorkerConfig
from tenantfair.worker.startup import preflight
from tenantfair.worker.system.reserve_board import ReserveBoard

# A lender keeps one thread while the reserve is in use.
_FEWEST_TO_LEND: Final = 2


def part_of(whole: WorkerConfig, position: Position) -> WorkerConfig:
    """Return the options of the worker at `position`: `whole` itself, if the reserve gets no process."""
    processes = position.processes or 1
    kept = whole.reserve_under(whole.settings.share)
    if position.is_reserve:
        # After a reload there may be no reserve. The supervisor then ends this worker.
        own = preflight.limit_to_pools(replace(whole, part="reserve", concurrency=max(kept, 1) * processes))
    elif (
        whole.settings.reserve_process
        and whole.pool == "threads"
        and 0 < kept <= whole.concurrency - _FEWEST_TO_LEND
        # Without --processes, that is an exact number of starts for the whole command.
        and (whole.max_tasks is None or position.processes)
    ):
        own = replace(whole, part="lender", concurrency=whole.concurrency - kept)
    else:
        return replace(whole, command_size=processes)
    return replace(own, command_size=processes + 1, board=ReserveBoard(position.board, whole.aliases))
