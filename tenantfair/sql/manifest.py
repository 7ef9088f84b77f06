"""Lists today's functions and triggers, and the files of those that the migrations up to 0017 install.

The schema check, the doctor, the certificate and the tests read `functions()` and `triggers()`, which come
from the editable files. Released migrations read `INSTALLED_BY`, `DROPPED`, `superseded_by()`,
`functions_of()` and `reverse_of()`. Later migrations need no entry here.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import cache
from graphlib import TopologicalSorter
from itertools import takewhile
from typing import Final, NamedTuple

from tenantfair.sql import function_files, load

# A released migration's entry never changes. A later file's function supersedes an earlier one of the same
# name. From 0014 on, a file has one function, and is named after it.
INSTALLED_BY: Final = {
    "0001_initial": (
        "tenantfair_new_run_id.v1",
        "tenantfair_policy_shape.v1",
        "tenantfair_run_shape.v1",
    ),
    "0002_install": (
        "tenantfair_partition_schedule.v1",
        "tenantfair_schedule_guard.v1",
        "tenantfair_fold.v1",
        "tenantfair_pending_fold.v1",
        "tenantfair_run_unfinished.v1",
        "tenantfair_truncate_guard.v1",
        "tenantfair_dormant.v1",
        "tenantfair_skim.v1",
        "tenantfair_probe.v1",
        "tenantfair_grantable.v1",
        "tenantfair_heads.v1",
        "tenantfair_claim.v1",
        "tenantfair_claim_lap.v1",
    ),
    "0006_small_claim": (
        "tenantfair_admission.v1",
        "tenantfair_queue_head.v1",
        "tenantfair_work.v1",
        "tenantfair_park.v1",
        "tenantfair_rotation.v1",
        "tenantfair_candidates.v1",
        "tenantfair_plan_turns.v1",
        "tenantfair_pick_runs.v1",
        "tenantfair_lease_runs.v1",
        "tenantfair_lock_policy.v1",
        "tenantfair_walk.v1",
        "tenantfair_claim.v2",
        "tenantfair_idle.v1",
        "tenantfair_fold.v2",
        "tenantfair_run_inserted.v2",
        "tenantfair_nudges.v1",
    ),
    "0009_monitoring": (
        "tenantfair_audit.v1",
        "tenantfair_explain.v1",
        "tenantfair_expired_before.v1",
        "tenantfair_hold.v1",
    ),
    "0013_functions": (
        "tenantfair_new_run_id.v2",
        "tenantfair_admission.v2",
        "tenantfair_work.v2",
        "tenantfair_park.v2",
        "tenantfair_rotation.v2",
        "tenantfair_candidates.v2",
        "tenantfair_plan_turns.v2",
        "tenantfair_pick_runs.v2",
        "tenantfair_lease_runs.v2",
        "tenantfair_walk.v2",
        "tenantfair_idle.v2",
        "tenantfair_fold_batches.v1",
        "tenantfair_fold.v3",
        "tenantfair_run_inserted.v3",
        "tenantfair_run_updated.v2",
        "tenantfair_nudges.v2",
        "tenantfair_explain.v2",
        "tenantfair_roster.v1",
        "tenantfair_audit.v2",
        "tenantfair_claimed_run.v1",
        "tenantfair_placement.v1",
        "tenantfair_after.v1",
        "tenantfair_backlog.v1",
        "tenantfair_shipment_guard.v1",
        "tenantfair_has_batches.v1",
        "tenantfair_truncate_guard.v2",
        "tenantfair_follow_up.v1",
        "tenantfair_batch_notes.v1",
        "tenantfair_take_key.v1",
        "tenantfair_debounce.v1",
        "tenantfair_aside.v1",
        "tenantfair_pause_end.v1",
    ),
    "0014_fields_fits_0013": (
        "tenantfair_stage_due_at.v1",
        "tenantfair_queue_limits.v1",
        "tenantfair_queue_allowance.v1",
        "tenantfair_queue_set.v1",
        "tenantfair_nudged_queues.v1",
        "tenantfair_queue_has_work.v1",
        "tenantfair_spend_queue.v1",
        "tenantfair_walk_sets.v1",
        "tenantfair_queue_outlook.v1",
        "tenantfair_next_queue_resume.v1",
        "tenantfair_queues_changed.v1",
    ),
    "0015_functions_fits_0013": (
        "tenantfair_insert_stage.v2",
        "tenantfair_claim_queues.v2",
        "tenantfair_queue_head.v2",
        "tenantfair_tenant_candidates.v3",
        "tenantfair_next_place.v2",
        "tenantfair_scan.v3",
        "tenantfair_live_claims.v2",
        "tenantfair_next_claim_at.v3",
        "tenantfair_outlook.v3",
    ),
    "0016_additions_fits_0013": (
        "tenantfair_turn_set.v1",
        "tenantfair_sets.v1",
        "tenantfair_name_nudges.v1",
        "tenantfair_contenders.v1",
        "tenantfair_scarce_borrowers.v1",
        "tenantfair_kept_for_tokens.v1",
        "tenantfair_divide_loans.v1",
        "tenantfair_eras.v1",
        "tenantfair_writing_era.v1",
        "tenantfair_may_change_eras.v1",
        "tenantfair_begin_era.v1",
        "tenantfair_close_eras.v1",
        "tenantfair_next_nudged.v1",
        "tenantfair_next_alarm.v1",
        "tenantfair_lane_heads.v1",
        "tenantfair_admitted_since.v1",
        "tenantfair_admission_since.v1",
        "tenantfair_admissible_head.v1",
        "tenantfair_pass_keys.v1",
        "tenantfair_serial_run_changed.v1",
        "tenantfair_hold_ended.v1",
        "tenantfair_handovers.v1",
        "tenantfair_retry_handovers.v1",
        "tenantfair_keep_keys.v1",
    ),
    "0017_functions_fits_0013": (
        "tenantfair_follow_up.v2",
        "tenantfair_live_claims.v3",
        "tenantfair_scan.v4",
        "tenantfair_walk_sets.v2",
        "tenantfair_next_in_queues.v3",
        "tenantfair_ring.v3",
        "tenantfair_nudged_queues.v2",
        "tenantfair_queue_has_work.v2",
        "tenantfair_due_alarms.v3",
        "tenantfair_drop_timers.v3",
        "tenantfair_untidy_positions.v3",
        "tenantfair_next_claim_at.v4",
        "tenantfair_find_lost.v3",
        "tenantfair_ring_truncated.v3",
        "tenantfair_walk.v3",
        "tenantfair_lanes.v2",
        "tenantfair_queue_head.v3",
        "tenantfair_admitted.v3",
        "tenantfair_admission.v3",
        "tenantfair_queued_candidates.v3",
        "tenantfair_pick_runs.v3",
        "tenantfair_fold.v4",
        "tenantfair_run_changed.v3",
        "tenantfair_run_inserted.v4",
        "tenantfair_shipment_guard.v2",
    ),
}

# Up to this migration, a higher version of a file superseded the whole of the lower one.
_LAST_WITH_WHOLE_FILES: Final = "0013_functions"

# The files whose functions 0006 drops. Its reverse installs them again, so this list never changes either.
DROPPED: Final = (
    "tenantfair_dormant.v1",
    "tenantfair_skim.v1",
    "tenantfair_probe.v1",
    "tenantfair_grantable.v1",
    "tenantfair_heads.v1",
    "tenantfair_claim_lap.v1",
)

FUNCTION: Final = re.compile(
    r"^CREATE OR REPLACE (?:FUNCTION|PROCEDURE) (?P<name>\w+)\(.*?\$(?P=name)\$(?P<body>.*?)\$(?P=name)\$;",
    re.DOTALL | re.MULTILINE,
)
TRIGGER: Final = re.compile(
    r"^CREATE (?:OR REPLACE|CONSTRAINT) TRIGGER (?P<name>\w+).*?EXECUTE FUNCTION .*?;",
    re.DOTALL | re.MULTILINE,
)


class Function(NamedTuple):
    """One function: its file, its whole CREATE statement, and its body."""

    file: str
    definition: str
    body: str

    @property
    def header(self) -> str:
        """The CREATE statement up to the body, without comments."""
        return re.sub("--.*", "", self.definition.partition("\nAS $")[0])

    @property
    def argument_types(self) -> list[str]:
        """The types of the arguments that a caller passes."""
        listed = self.header.partition("(")[2].partition(")")[0].split(",")
        arguments = (each.partition(" DEFAULT ")[0].split() for each in listed)
        return [words[-1] for words in arguments if words and words[0] != "OUT"]


@cache
def functions() -> dict[str, Function]:
    """Return today's functions by name."""
    return _functions_in(function_files())


def triggers() -> dict[str, str]:
    """Return the CREATE statements of today's triggers by name."""
    return {match["name"]: match[0] for file in function_files() for match in TRIGGER.finditer(load(file))}


def in_creation_order(definitions: dict[str, str]) -> list[str]:
    """Sort CREATE FUNCTION statements, given by name, so that PostgreSQL accepts each.

    A function in LANGUAGE sql can only be created after those that it calls.
    """
    order: TopologicalSorter[str] = TopologicalSorter()
    for name, definition in definitions.items():
        code = re.sub("--.*", "", definition)
        called = re.findall(r"(\w+)\(", code) if "LANGUAGE sql" in code else []
        order.add(name, *(other for other in called if other in definitions and other != name))
    return [definitions[name] for name in order.static_order()]


def superseded_by(migration: str) -> list[str]:
    """Return the files whose next version `migration` installs, in the order of their installation."""
    newest: dict[str, str] = {}
    for earlier in takewhile(migration.__ne__, INSTALLED_BY):
        newest |= {name.partition(".")[0]: name for name in INSTALLED_BY[earlier]}
    stems = {name.partition(".")[0] for name in INSTALLED_BY[migration]}
    return [name for stem, name in newest.items() if stem in stems]


def functions_of(file: str) -> dict[str, Function]:
    """Return the functions that one file defines, by name."""
    return {match["name"]: Function(file, match[0], match["body"]) for match in FUNCTION.finditer(load(file))}


def reverse_of(migration: str) -> str:
    """Return the SQL that restores the functions that `migration` changes, and drops those that it adds."""
    before = _functions_in(_files_after(takewhile(migration.__ne__, INSTALLED_BY)))
    return "\n".join(
        before[name].definition if name in before else f"DROP FUNCTION {name};"
        for name in _functions_in(INSTALLED_BY[migration])
    )


def _files_after(migrations: Iterable[str]) -> list[str]:
    newest: dict[str, str] = {}
    for migration in migrations:
        for name in INSTALLED_BY[migration]:
            newest[name.partition(".")[0] if migration <= _LAST_WITH_WHOLE_FILES else name] = name
    return [name for name in newest.values() if name not in DROPPED]


def _functions_in(files: Iterable[str]) -> dict[str, Function]:
    return {name: function for file in files for name, function in functions_of(file).items()}
