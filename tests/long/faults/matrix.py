"""The faults by name, and what tests each: scenarios here, tests elsewhere, or why there is none."""

from __future__ import annotations

from dataclasses import dataclass

from tests.long.faults import hosts, lifecycle, outside, servers, statements, under_load, workers
from tests.long.faults.scenario import SCENARIOS, Scenario

# They enter their scenarios when they are imported.
__all__ = ["hosts", "lifecycle", "outside", "servers", "statements", "under_load", "workers"]

_CRASH = "tests/long/processes/test_processes_crash.py"
_SIGNALS = "tests/long/processes/test_processes_signals.py"
_SERVER = "tests/long/processes/test_processes_server.py"
_HOSTS = "tests/sql/test_counter_hosts.py"


@dataclass(frozen=True)
class Fault:
    """`tests` are node ids of tests elsewhere; `missing` says what of it is not done, and why."""

    what: str
    tests: tuple[str, ...] = ()
    missing: str = ""


FAULTS: dict[str, Fault] = {
    "kill": Fault(
        "kill -9 at thirteen points of a worker's life",
        (f"{_CRASH}::test_a_run_of_a_killed_worker_is_taken_over_when_its_lease_ends",),
    ),
    "sigterm": Fault(
        "SIGTERM at the same points",
        (f"{_SIGNALS}::test_signals_at_any_moment_lose_no_run_and_leave_none_claimed",),
    ),
    "sigstop": Fault(
        "stopped past the lease, then continued",
        (f"{_CRASH}::test_a_worker_stopped_past_its_lease_can_write_nothing_when_it_resumes",),
    ),
    "out_of_memory": Fault(
        "killed for want of memory",
        (f"{_CRASH}::test_a_task_that_kills_its_worker_starts_as_often_as_it_may_and_frees_its_slot",),
    ),
    "clones": Fault("duplicate worker ids, cloned random seeds"),
    "fork": Fault(
        "fork after connect",
        (
            "tests/worker/test_misbehaving_tasks.py::test_a_forked_child_ends_with_the_task_and_touches_no_session",
        ),
    ),
    "stray_thread": Fault(
        "a thread that outlives its task",
        ("tests/worker/test_misbehaving_tasks.py::test_whatever_opened_a_transaction_it_ends_with_its_task",),
        "what such a thread does with connections of its own is the host's affair",
    ),
    "held_gil": Fault(
        "the interpreter's lock held past the lease",
        (f"{_CRASH}::test_tasks_that_compute_past_their_lease_run_once",),
    ),
    "terminated_session": Fault(
        "sessions terminated in claim, heartbeat, finish, on the listener",
        (
            "tests/worker/services/test_listener.py::test_a_lost_listener_comes_back_and_wakes_for_what_it_may_have_missed",
        ),
    ),
    "cancelled_statement": Fault("statements cancelled"),
    "statement_timeout": Fault("statement_timeout 1 ms to 1 s on every call"),
    "lock_timeout": Fault("lock_timeout 0, 1 ms, 250 ms"),
    "idle_transaction": Fault("idle_in_transaction timeout after an enqueue"),
    "deadlock": Fault(
        "provoked deadlocks",
        ("tests/sql/test_counter_locks.py::test_rivals_over_a_few_tenants_never_deadlock_and_count_exactly",),
    ),
    "transaction_mode": Fault(
        "callers at other isolation levels, READ ONLY, DEFERRABLE",
        (f"{_SERVER}::test_a_host_that_runs_serializable_by_default_works_all_the_same",),
    ),
    "outer_transaction": Fault(
        "claims in an outer transaction, savepoints, PREPARE TRANSACTION",
        (
            f"{_HOSTS}::test_prepared_transaction_counts_when_it_ends",
            "tests/claim/test_arguments.py::test_savepoint_takes_the_whole_claim_back",
        ),
    ),
    "foreign_locks": Fault(
        "a user's locks on rows and tables", ("tests/claim/test_cap.py::test_locked_head_is_never_bypassed",)
    ),
    "server_restart": Fault(
        "immediate restart under load, fsync on",
        (f"{_SERVER}::test_a_server_crash_under_load_loses_nothing_and_breaks_no_cap",),
    ),
    "backend_crash": Fault("one server process killed"),
    "server_freeze": Fault("the server's main process frozen"),
    "full_disk": Fault("disk full, log and tables"),
    "server_limits": Fault("no session left; no place left in the lock table"),
    "failover": Fault("a standby promoted that lost the last moments"),
    "read_only": Fault("a server that is read only"),
    "old_snapshot": Fault(
        "an old snapshot held",
        (),
        "a million updates beside it are a matter of speed, which the benchmarks measure",
    ),
    "large_ids": Fault("identities, places and laps near the end of a bigint"),
    "network": Fault("a network that delays, drops, resets, splits, falls silent"),
    "pooler": Fault(
        "PgBouncer in transaction mode, Django's pool",
        ("tests/db/test_session_state.py::test_a_session_is_given_back_as_it_was",),
    ),
    "dns": Fault("a name that does not resolve"),
    "clock_skew": Fault("workers whose clocks are an hour apart"),
    "clock_step": Fault(
        "the server's clock steps back; a night of daylight saving time",
        (
            "tests/runs/test_daylight_saving.py::test_a_lease_lasts_through_the_night_of_a_change",
            "tests/runs/test_daylight_saving.py::test_enqueued_with_a_delay",
            "tests/runs/test_daylight_saving.py::test_put_off_by_a_delay",
        ),
    ),
    "old_transaction": Fault(
        "calls in a transaction that began long ago",
        (),
        "ten minutes are half a second here: only that now() stands still matters",
    ),
    "odd_values": Fault(
        "values that cannot be stored, odd tenants, odd times",
        (
            "tests/test_odd_tenants.py",
            "tests/execution/test_unreadable_rows.py",
            "tests/install/test_time_zones.py",
            "tests/core/test_payloads.py::test_what_cannot_be_stored_is_refused_by_one_error",
        ),
    ),
    "cap_edits": Fault("caps flipped during claims, overrides added and reset"),
    "tenant_churn": Fault("tenants created and deleted in a loop"),
    "flush": Fault(
        "TRUNCATE, flush, loaddata",
        (
            "tests/sql/test_ring_truncate.py::test_flush_command_leaves_a_usable_domain",
            "tests/sql/test_dump_and_load.py",
            "tests/doctor/test_repair.py",
        ),
    ),
    "direct_sql": Fault(
        "direct SQL by a hostile role",
        (
            "tests/claim/test_arguments.py::test_hostile_search_path_and_shadow_tables_change_nothing",
            "tests/sql/test_counter_hosts.py::test_hostile_search_path_and_shadow_tables_change_no_count",
            "tests/sql/test_ring.py",
        ),
        "the package ships no roles of its own",
    ),
    "replaced_function": Fault(
        "function replaced under load",
        (f"{_SERVER}::test_a_claim_function_that_is_replaced_by_one_like_it_disturbs_nothing",),
        "old and new code on one schema needs a second release",
    ),
    "unknown_task": Fault("a task unknown to half the fleet"),
}


def scenarios() -> dict[str, Scenario]:
    """Return all scenarios by unit, in their order."""
    return SCENARIOS


def scenarios_of(fault: str) -> list[str]:
    """Return the units that show one fault."""
    return [unit for unit, each in SCENARIOS.items() if fault in each.faults]


def tests() -> list[str]:
    """Return the node ids of the tests that show a fault elsewhere."""
    return sorted({test for fault in FAULTS.values() for test in fault.tests})
