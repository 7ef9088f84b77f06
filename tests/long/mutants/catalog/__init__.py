"""All mutants: one for each safety rule."""

from tests.long.mutants.catalog import (
    admission,
    batches,
    bulk,
    counts,
    ends,
    explain,
    leases,
    moving,
    options,
    parking,
    queue_limits,
    runs,
    serial_keys,
    supervision,
    turns,
    worker,
)

MUTANTS = tuple(
    mutant
    for area in (
        admission,
        turns,
        parking,
        options,
        queue_limits,
        counts,
        explain,
        runs,
        bulk,
        batches,
        serial_keys,
        ends,
        leases,
        moving,
        worker,
        supervision,
    )
    for mutant in area.MUTANTS
)
