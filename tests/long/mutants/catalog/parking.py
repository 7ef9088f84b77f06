"""Mutants of parking: each source of a nudge or an alarm, the sweep and the idle check."""

from tests.long.mutants.mutant import Mutant, SqlFunction, SqlStatement

MUTANTS = (
    Mutant(
        "park",
        "A tenant that can be granted nothing leaves the walk.",
        SqlFunction("tenantfair_serve", "IF v_parked IS NOT NULL", "IF false"),
        "claim/test_parking.py::test_the_grant_that_leaves_nothing_parks_the_tenant",
    ),
    Mutant(
        "park-one-statement",
        "Parking reads a tenant's work and deletes its nudges in one snapshot.",
        SqlFunction(
            "tenantfair_park",
            "-- step: park",
            """
            IF NOT EXISTS (
                SELECT FROM tenantfair_schedule AS ring
                CROSS JOIN tenantfair_work(ring.scope_key, p_policy, p_now, p_expired_before) AS work
                WHERE ring.ring_position = ANY (p_positions) AND work.ready_at <= p_now
            ) THEN
                -- step: park
                DELETE FROM tenantfair_nudge WHERE ring_position = ANY (p_positions);
                RETURN NULL;
            END IF;
            """,
        ),
        "claim/test_parking.py::test_a_write_between_the_visit_and_its_parking_is_allowed_for",
    ),
    Mutant(
        "nudge-each-queue",
        "A transaction nudges each queue in which it has queued a run.",
        SqlFunction("tenantfair_with_queue", "OR p_queues ? p_queue", "OR p_queues IS NOT NULL"),
        "claim/test_wide_floods.py::test_a_future_run_beside_a_due_one_wakes_its_own_queue",
    ),
    Mutant(
        "nudge-free-slot",
        "A write that frees a slot nudges all queues.",
        SqlFunction("tenantfair_fold", "WHEN isfinite(v_taken.due_at)", "WHEN true"),
        "claim/test_wide_floods.py::test_the_finish_of_a_batchs_member_wakes_every_queue",
    ),
    Mutant(
        "nudge-own-queue",
        "An enqueue nudges no other queue.",
        SqlFunction("tenantfair_fold", "WHEN isfinite(v_taken.due_at)", "WHEN false"),
        "claim/test_wide_floods.py::test_another_queues_claim_visits_none_of_the_tenants[enqueue_many]",
    ),
    Mutant(
        "park-unread-runs",
        "Parking assumes that admitted runs which it did not read can start.",
        SqlFunction(
            "tenantfair_tenant_work", "THEN run.queue_name END", "THEN run.queue_name ELSE run.queue_name END"
        ),
        "claim/test_queues.py::test_an_admitted_run_behind_hundreds_of_a_paused_queue_is_not_parked_away",
    ),
    Mutant(
        "nudge-enqueue",
        "An enqueue nudges its tenant.",
        SqlFunction(
            "tenantfair_run_inserted",
            "SELECT scope_key, 1, coalesce(wake_at, '-infinity')",
            "SELECT scope_key, 1, '9999-01-01'",
        ),
        "claim/test_parking.py::test_parked_tenants_are_not_inspected",
    ),
    Mutant(
        "nudge-finish",
        "A finish nudges its tenant.",
        SqlFunction("tenantfair_fold", "note.due_at < 'infinity'", "note.delta >= 0"),
        "claim/test_parking.py::test_a_write_that_makes_room_wakes_the_tenant[finish]",
    ),
    Mutant(
        "nudge-net-zero",
        "A finish and an enqueue that add up to zero nudge their tenant.",
        SqlFunction("tenantfair_fold", "note.due_at < 'infinity'", "note.delta <> 0"),
        "claim/test_parking.py::test_a_finish_and_an_enqueue_that_add_up_to_zero_wake_the_tenant",
    ),
    Mutant(
        "nudge-group",
        "A member's last finish nudges its group.",
        SqlFunction("tenantfair_fold", "v_note.scope_key := v_note.group_key;", "CONTINUE;"),
        "claim/test_groups.py::test_a_slot_under_the_parents_cap_goes_to_the_next_member",
    ),
    Mutant(
        "nudge-release",
        "Releasing or rescheduling a run nudges its tenant.",
        SqlFunction(
            "tenantfair_run_changed",
            "PERFORM tenantfair_nudge_turn",
            "RETURN NULL; PERFORM tenantfair_nudge_turn",
        ),
        "claim/test_parking.py::test_a_write_that_makes_room_wakes_the_tenant[release]",
    ),
    Mutant(
        "nudge-new-tenant",
        "A change to a run nudges a tenant that has no ring position yet.",
        SqlFunction("tenantfair_run_changed", "NOT FOUND", "false"),
        "claim/test_parking.py::test_a_new_tenants_future_run_that_is_made_due_in_the_same_transaction_starts",
    ),
    Mutant(
        "nudge-options",
        "A change of a tenant's options nudges it.",
        SqlFunction("tenantfair_partition_changed", "WHERE TG_OP = 'UPDATE'", "WHERE false"),
        "claim/test_parking.py::test_a_write_that_makes_room_wakes_the_tenant[override]",
    ),
    Mutant(
        "nudge-former-group",
        "A tenant that leaves a group nudges that group.",
        SqlFunction("tenantfair_partition_changed", "UNION SELECT OLD.group_key", ""),
        "claim/test_groups.py::test_a_member_that_leaves_frees_its_slot_for_the_group",
    ),
    Mutant(
        "nudge-policy",
        "A change of the domain's limits nudges the tenants that a limit holds back.",
        SqlFunction("tenantfair_policy_changed", "WHERE is_limited", "WHERE false"),
        "claim/test_parking.py::test_a_write_that_makes_room_wakes_the_tenant[default cap]",
    ),
    Mutant(
        "nudge-mode",
        "The switch to tenant_fair nudges every tenant.",
        SqlFunction("tenantfair_policy_changed", "WHERE ring.in_ring", "WHERE false", times=2),
        "claim/test_parking.py::test_legacy_claims_drop_the_nudges_and_the_switch_of_the_mode_restores_them",
    ),
    Mutant(
        "alarm-enqueue",
        "An enqueue of future runs sets an alarm.",
        SqlFunction(
            "tenantfair_fold",
            "IF v_note.due_at > v_now THEN",
            "IF v_note.due_at > v_now THEN CONTINUE;",
        ),
        "claim/test_parking.py::test_tenants_with_only_future_runs_never_join_the_walk",
    ),
    Mutant(
        "alarm-scheduled",
        "Parking sets an alarm for a scheduled run.",
        SqlFunction("tenantfair_park", "OR due_at IS NOT NULL", ""),
        "claim/test_parking.py::test_time_wakes_a_tenant_for_a_scheduled_run_and_the_call_says_when",
    ),
    Mutant(
        "alarm-lease",
        "Parking sets an alarm for the end of the oldest lease.",
        SqlFunction("tenantfair_park", "min(work.claimed_at)", "NULL::timestamptz"),
        "claim/test_parking.py::test_the_callers_cutoff_wakes_a_tenant_for_an_expired_claim",
    ),
    Mutant(
        "alarm-token",
        "Parking sets an alarm for a throttled tenant's next token.",
        SqlFunction(
            "tenantfair_allowance",
            "WHEN p_paused OR p_free = 0",
            "WHEN p_paused OR p_free = 0 OR p_empty_at >= p_now",
        ),
        "claim/test_limits.py::test_a_throttled_tenant_is_parked_until_its_next_token",
    ),
    Mutant(
        "alarm-due",
        "An alarm wakes its tenant at the time that it is due.",
        SqlFunction("tenantfair_due_alarms", "due_at <= p_now", "due_at < p_now"),
        "claim/test_parking.py::test_time_wakes_a_tenant_for_a_scheduled_run_and_the_call_says_when",
    ),
    Mutant(
        "recheck",
        "An enqueue that a limit seems to hold back gets a recheck.",
        SqlFunction("tenantfair_fold", "ELSIF v_note.is_held THEN", "ELSIF v_note.is_held THEN CONTINUE;"),
        "claim/test_crowds.py::test_a_run_that_was_wrongly_taken_for_held_back_starts_before_later_rechecks",
    ),
    Mutant(
        "needless-parent",
        "A parent's nudge is needed although the parent has no runs.",
        SqlFunction("tenantfair_needless", "part.group_key IS NULL", "true"),
        "claim/test_crowds.py::test_the_nudge_of_a_parent_without_runs_of_its_own_is_not_dropped",
    ),
    Mutant(
        "era-lock",
        "An era that an open transaction has written to stays open.",
        SqlFunction(
            "tenantfair_close_eras",
            "NOT pg_try_advisory_xact_lock(c_table::integer, (v_old % 2147483648)::integer)",
            "false",
        ),
        "claim/test_eras.py::test_an_open_transaction_keeps_only_the_era_of_its_first_nudge_open",
    ),
    Mutant(
        "era-recheck",
        "A writer reads the era again after its lock.",
        SqlFunction("tenantfair_writing_era", "coalesce(v_after.newest, 1) = v_era", "true"),
        "claim/test_eras.py::test_an_era_that_is_closed_just_before_its_lock_gets_no_nudge",
    ),
    Mutant(
        "era-snapshot",
        "A writer does not trust the era of an old snapshot.",
        SqlFunction("tenantfair_writing_era", "xmax = '0'::xid", "true"),
        "claim/test_eras.py::test_a_transaction_that_is_older_than_the_era_enqueues[SERIALIZABLE]",
    ),
    Mutant(
        "kept-runs",
        "A walk lends no runs that an earlier one has read.",
        SqlFunction("tenantfair_begin_walk", "p_call.spare_runs := NULL;", ""),
        "claim/test_queue_limits.py::test_the_runs_that_a_turn_has_read_are_not_granted_in_another_set",
    ),
    Mutant(
        "sweep-finds",
        "The sweep finds work that can start and has no nudge.",
        SqlFunction("tenantfair_find_lost", "work.ready_at <= p_now", "false"),
        "claim/test_parking.py::test_the_sweep_wakes_a_tenant_after_a_write_past_the_triggers_and_counts_it",
    ),
    Mutant(
        "sweep-nudges",
        "The sweep nudges the tenants that it finds.",
        SqlStatement(
            "sweep",
            "tenantfair_turn_of(lost.scope_key) AS turn",
            "tenantfair_turn_of(lost.scope_key) AS turn WHERE false",
        ),
        "claim/test_parking.py::test_the_sweep_wakes_a_tenant_after_a_write_past_the_triggers_and_counts_it",
    ),
    Mutant(
        "roster-cut",
        "A call that has cut a visit short is not exhausted.",
        SqlFunction("tenantfair_serve", "'cut_short' = ANY (v_picked.misses)", "false"),
        "claim/test_roster.py::test_a_call_that_has_not_reached_every_member_is_not_exhausted",
    ),
    Mutant(
        "roster-passed",
        "A visit that is cut short moves the members that had nothing to the back.",
        SqlFunction("tenantfair_group_candidates", "WHEN c_most THEN v_passed", "WHEN -1 THEN v_passed"),
        "claim/test_roster.py::test_members_that_keep_writing_and_can_start_nothing_starve_no_other",
    ),
    Mutant(
        "roster-timers",
        "A visit refreshes the members whose timers are due.",
        SqlFunction("tenantfair_wake_members", "c_due || v_freed", "v_freed"),
        "claim/test_roster.py::test_time_wakes_every_member_of_a_large_group",
    ),
    Mutant(
        "roster-policy",
        "A change of the domain's limits enlists the members that a limit holds back.",
        SqlFunction("tenantfair_policy_changed", "WHERE reason IS NOT NULL", "WHERE false"),
        "claim/test_roster.py::test_a_higher_default_cap_wakes_the_members_that_it_held_back",
    ),
    Mutant(
        "roster-joined",
        "Parking enlists a member whose write overlapped its joining.",
        SqlFunction("tenantfair_park", "IF v_moved <> '{}'", "IF false"),
        "claim/test_roster.py::test_a_write_that_commits_after_its_tenant_joined_a_group_starts",
    ),
    Mutant(
        "idle-alarms",
        "The idle check looks at the alarms that are due.",
        SqlFunction(
            "tenantfair_next_claim_at",
            "tenantfair_due_alarms(p_now, c_cutoff, c_most)",
            "tenantfair_due_alarms(p_now, c_cutoff, 0)",
        ),
        "claim/test_idle_check.py::test_yes_once_the_alarm_of_a_parked_tenant_is_due",
    ),
    Mutant(
        "idle-overflow",
        "The idle check answers yes if it cannot look at every nudge.",
        SqlFunction("tenantfair_next_claim_at", "cardinality(v_named) >= c_most", "false"),
        "claim/test_idle_check.py::test_too_many_scopes_to_look_at_is_yes",
    ),
)
