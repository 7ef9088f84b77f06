"""All mutants: one for each safety rule."""

from tests.long.mutants.catalog import admission, bulk, counts, leases, options, parking, runs, turns, worker

MUTANTS = tuple(
    mutant
    for area in (admission, turns, parking, options, counts, runs, bulk, leases, worker)
    for mutant in area.MUTANTS
)
