"""All mutants: one for each safety rule."""

from tests.long.mutants.catalog import (
    admission,
    bulk,
    counts,
    explain,
    leases,
    moving,
    options,
    parking,
    runs,
    turns,
    worker,
)

MUTANTS = tuple(
    mutant
    for area in (admission, turns, parking, options, counts, explain, runs, bulk, leases, moving, worker)
    for mutant in area.MUTANTS
)
