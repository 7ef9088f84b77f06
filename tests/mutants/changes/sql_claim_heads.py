"""The claim function's guess, and the heads of queues that it and the probe come to."""

from tests.mutants.mutant import Mutant

CLAIM = "sql/tenantfair_claim.v1.sql"
HEADS = "sql/tenantfair_heads.v1.sql"

MUTANTS = (
    Mutant(
        name="heads-may-be-poison",
        file=HEADS,
        old="head.claim_attempts < p_max_attempts",
        new="true",
        breaks="a row at max_attempts is poisoned, not started once more (item 57)",
        killed_by=("test_claim_model.py::test_guessed_plans_are_those_of_the_model",),
    ),
    Mutant(
        name="heads-need-no-room",
        file=HEADS,
        old="NOT p_probed AND visit.cap < 2147483647",
        new="false",
        breaks="admitted runs <= cap, whoever changed it meanwhile (item 136)",
        killed_by=(
            "test_claim_races.py::test_override_that_commits_before_the_partition_is_locked_holds_for_the_visit",
        ),
    ),
    Mutant(
        name="heads-admit-one-too-many",
        file=HEADS,
        old="visit.cap - cardinality(",
        new="visit.cap + 1 - cardinality(",
        breaks="admitted runs <= cap, always (item 64)",
        killed_by=(
            "test_claim_races.py::test_override_that_commits_before_the_partition_is_locked_holds_for_the_visit",
        ),
    ),
    Mutant(
        name="heads-ignore-the-override",
        file=HEADS,
        old="SELECT part.max_active",
        new="SELECT p_default_cap",
        breaks="an override replaces the default cap (item 61)",
        killed_by=(
            "test_claim_races.py::test_override_that_commits_before_the_partition_is_locked_holds_for_the_visit",
        ),
    ),
    Mutant(
        name="heads-come-before-admitted-runs",
        file=HEADS,
        old="ready.wake_at IS NOT NULL",
        new="false",
        breaks="admitted work goes first (item 60)",
        killed_by=("test_claim_model.py::test_guessed_plans_are_those_of_the_model",),
    ),
    Mutant(
        name="heads-come-before-expired-runs",
        file=HEADS,
        old="expired.claim_token IS NOT NULL",
        new="false",
        breaks="admitted work goes first (item 60)",
        killed_by=("test_claim_model.py::test_guessed_plans_are_those_of_the_model",),
    ),
    Mutant(
        name="heads-need-not-be-due",
        file=HEADS,
        old="head.wake_at <= p_now",
        new="true",
        breaks="only what is due is granted (item 57)",
        killed_by=("test_claim_guess.py::test_guess_that_is_wrong_locks_nothing",),
    ),
    Mutant(
        name="heads-newest-first",
        file=HEADS,
        old="ORDER BY run.wake_at, run.id",
        new="ORDER BY run.wake_at, run.id DESC",
        breaks="a queue is served in order (item 74)",
        killed_by=("test_claim_model.py::test_guessed_plans_are_those_of_the_model",),
    ),
    Mutant(
        name="heads-without-all-partitions",
        file=CLAIM,
        old="cardinality(v_partitions) = v_planned",
        new="true",
        breaks="a locked partition is skipped (item 51)",
        killed_by=("test_claim_model.py::test_guessed_plans_are_those_of_the_model",),
    ),
    Mutant(
        name="heads-of-several-laps-are-not-counted",
        file=CLAIM,
        old=" AND (v_guessed OR NOT v_alone)",
        new="",
        breaks="admitted runs <= cap, always (item 64)",
        killed_by=("test_claim_guess.py::test_laps_that_are_served_together_stop_at_the_cap",),
    ),
    Mutant(
        name="heads-that-are-gone-count-as-granted",
        file=CLAIM,
        old="v_guessed OR v_alone OR v_count = v_demand - v_left",
        new="true",
        breaks="an epoch moves with a grant and nothing else (D7)",
        killed_by=("test_claim_guess.py::test_queue_that_is_emptied_behind_the_probe_is_granted_nothing",),
    ),
    Mutant(
        name="guess-is-never-made",
        file=CLAIM,
        old="v_policy.scan_fruitless = 0",
        new="false",
        breaks="under a backlog there is no probe (decision 0019)",
        killed_by=("test_claim_guess.py::test_backlog_is_claimed_without_a_probe",),
    ),
    Mutant(
        name="guess-holds-with-less-than-the-demand",
        file=CLAIM,
        old="NULL)) = v_demand) IS TRUE",
        new="NULL)) > 0) IS TRUE",
        breaks="a guessed plan is the one of D2",
        killed_by=("test_claim_model.py::test_guessed_plans_are_those_of_the_model",),
    ),
    Mutant(
        name="guess-begins-at-its-last-position-again",
        file=CLAIM,
        old="ring.ring_position > v_from",
        new="ring.ring_position >= v_from",
        breaks="a call goes on behind the stored cursor (item 44)",
        killed_by=("test_claim_guess.py::test_backlog_is_claimed_without_a_probe",),
    ),
    Mutant(
        name="guess-favours-the-last",
        file=CLAIM,
        old="v_quantum[v_visit] := v_quantum[v_visit] + 1;",
        new="v_quantum[v_planned] := v_quantum[v_planned] + 1;",
        breaks="a guessed plan is the one of D2",
        killed_by=("test_claim_model.py::test_guessed_plans_are_those_of_the_model",),
    ),
    Mutant(
        name="guess-takes-the-last-of-a-lap-to-be-alone",
        file=CLAIM,
        old="v_planned = 1 AND v_from = 0 AND",
        new="v_planned = 1 AND",
        breaks="a visit grants eight at most before the next position's turn (D2)",
        killed_by=("test_claim_model.py::test_guessed_plans_are_those_of_the_model",),
    ),
    Mutant(
        name="guess-forgets-poison-in-sight",
        file=CLAIM,
        old="LIMIT greatest(least(v_demand, c_quantum) - visit.quantum, 0)",
        new="LIMIT 0",
        breaks="a guess changes no trace (D7)",
        killed_by=(
            "test_claim_guess.py::test_guess_changes_no_trace_where_poison_stands_behind_a_locked_head",
        ),
    ),
)
