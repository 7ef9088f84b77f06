"""Builds of the claim that break one rule each: one small function is replaced."""

from collections.abc import Callable
from typing import NamedTuple

from tenantfair.certify import Rule
from tenantfair.sql import manifest
from tests.spec import oracle, scenarios
from tests.support.db import markers


class Build(NamedTuple):
    """An altered function, a history that shows its fault, and the rule that each judge must name."""

    definition: str
    history: Callable
    rule: Rule
    oracle_rule: oracle.Rule


def with_body(function, body):
    return f"{manifest.functions()[function].header}\nAS $$ {body} $$"


FORGETFUL = with_body("tenantfair_save_cursor", "BEGIN RETURN true; END")
_NO_LIMITS = with_body("tenantfair_allowance", "SELECT 1000, '-infinity'::timestamptz, NULL")
_NO_QUEUE_LIMITS = with_body("tenantfair_queue_room", "SELECT 1000")
_NO_GROUP_LIMITS = with_body("tenantfair_group_admission", "BEGIN room := 1000; opens_at := '-infinity'; END")
_SKIPPING = with_body(
    "tenantfair_ring",
    "SELECT DISTINCT ring_position FROM tenantfair_nudge"
    " WHERE ring_position > p_after AND ring_position <= p_until AND scope_key <> 'b' ORDER BY 1",
)
_ENDLESS_TURN = with_body(
    "tenantfair_advance",
    "BEGIN p_cursor.ring_position := (p_plan.visits[1]).ring_position; p_cursor.turn_used := 1;"
    " RETURN p_cursor; END",
)
_BROKEN = oracle.Rule

BUILDS = {
    "the cursor is not stored": Build(FORGETFUL, scenarios.backlog, Rule.CURSOR, _BROKEN.CONTIGUOUS),
    "the cursor does not move": Build(
        with_body("tenantfair_advance", "BEGIN RETURN p_cursor; END"),
        scenarios.backlog,
        Rule.WALK,
        _BROKEN.CONTIGUOUS,
    ),
    "a tenant is skipped": Build(_SKIPPING, scenarios.backlog, Rule.FAILURES, _BROKEN.SKIPPED),
    "the sets of queues share one order of members": Build(
        with_body(
            "tenantfair_next_place",
            "SELECT 1000 + place, scope_key FROM (SELECT scope_key, row_number() OVER ("
            " ORDER BY (SELECT max(value::bigint) FROM jsonb_each(queue_turns)) NULLS FIRST, scope_key"
            ") AS place FROM tenantfair_partition WHERE group_key = p_parent) AS member"
            " WHERE 1000 + place > p_turn ORDER BY place LIMIT 1",
        ),
        scenarios.group_in_queue_sets,
        Rule.FAILURES,
        _BROKEN.IN_VAIN,
    ),
    "a lap never ends": Build(
        with_body("tenantfair_lap_end", "BEGIN RETURN 1000000000; END"),
        scenarios.backlog,
        Rule.WALK,
        _BROKEN.LAP,
    ),
    "a turn never ends": Build(_ENDLESS_TURN, scenarios.weights, Rule.QUANTUM, _BROKEN.TURN),
    "a call stops early": Build(
        markers.with_statement("plan", "p_call.demand_left := 1;"),
        scenarios.wide_backlog,
        Rule.STOPPED,
        _BROKEN.EARLY_STOP,
    ),
    "a call exceeds its demand": Build(
        markers.with_statement("plan", "p_call.demand_left := 2;"),
        scenarios.backlog,
        Rule.BUDGET,
        _BROKEN.BUDGET,
    ),
    "loans come before turns": Build(
        markers.with_statement(
            "plan", "p_call.is_done := (p_call.walk).demand = 2; EXIT WHEN p_call.is_done;"
        ),
        scenarios.loans,
        Rule.LOAN,
        _BROKEN.LOAN,
    ),
    "members do not rotate": Build(
        with_body("tenantfair_rotate", "BEGIN END"), scenarios.group, Rule.FAILURES, _BROKEN.IN_VAIN
    ),
    "alarms are not taken": Build(
        with_body("tenantfair_due_alarms", "SELECT * FROM tenantfair_alarm LIMIT 0"),
        scenarios.timer,
        Rule.FAILURES,
        _BROKEN.SKIPPED,
    ),
    "epochs move without a grant": Build(
        markers.with_statement(
            "save_cursor", "UPDATE tenantfair_partition SET admission_epoch = admission_epoch + 1;"
        ),
        scenarios.backlog,
        Rule.EPOCH,
        _BROKEN.EVIDENCE,
    ),
    "tokens are not spent": Build(
        with_body("tenantfair_spend", "BEGIN RETURN NULL; END"), scenarios.rate, Rule.RATE, _BROKEN.EVIDENCE
    ),
    "no cap": Build(_NO_LIMITS, scenarios.cap, Rule.CAP, _BROKEN.CAP),
    "no rate": Build(_NO_LIMITS, scenarios.rate, Rule.RATE, _BROKEN.RATE),
    "no pause": Build(_NO_LIMITS, scenarios.pause, Rule.PAUSE, _BROKEN.PAUSE),
    "no group cap": Build(_NO_GROUP_LIMITS, scenarios.group_cap, Rule.CAP, _BROKEN.CAP),
    "no group rate": Build(_NO_GROUP_LIMITS, scenarios.group_rate, Rule.RATE, _BROKEN.RATE),
    "one queue cap for all": Build(
        with_body("tenantfair_queue_cap", "SELECT p_default"), scenarios.own_queue_cap, Rule.CAP, _BROKEN.CAP
    ),
    "no queue cap": Build(_NO_QUEUE_LIMITS, scenarios.queue_cap, Rule.CAP, _BROKEN.CAP),
    "no queue pause": Build(_NO_QUEUE_LIMITS, scenarios.paused_queue, Rule.PAUSE, _BROKEN.PAUSE),
}
