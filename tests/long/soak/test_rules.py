"""Each rule of the soak accepts a history, and rejects the same with one fact changed."""

import itertools

import pytest

from tests.long.soak import features
from tests.long.soak.features.ticks import SCHEDULES
from tests.long.soak.history import History
from tests.long.soak.tenants import QUIET

TENANT = "default-1"
_numbers = itertools.count()


def line(event, at=0, **facts):
    return [{"event": event, "at": at, **facts}]


def ran(run, started, ended, task="work", *, outcome="returned", facts=None, **changes):
    """Return the lines of one execution, which is claimed just before it starts."""
    number = next(_numbers)
    start = {
        "execution": number,
        "run": run,
        "tenant": TENANT,
        "task": task,
        "queue": "default",
        "database": "default",
        "worker": "lone",
        "pid": 1,
        "ancestors": [],
        "attempt": 1,
        "claimed": started - 0.01,
        "first_claimed": started - 0.01,
        "is_admission": True,
        "is_isolated": False,
        "facts": facts or {},
    }
    end = line("end", ended, execution=number, outcome=outcome) if ended else []
    return line("start", started, **start | changes) + end


def edit(option, value, began, at=None, subject=TENANT):
    return line("set", at or began, began=began, option=option, subject=subject, value=value)


def disturbed(kind, began, at, target="lone", pid=1):
    return line("disturbance", at, began=began, kind=kind, target=target, pid=pid)


def exited(at, code):
    return line("exit", at, target="lone", pid=1, code=code, log="")


def enqueued(run, task="work", **facts):
    return line("enqueued", run=run, tenant=TENANT, task=task, **facts)


def left(state, error=None):
    return line("left", run="a", tenant=TENANT, task="work", state=state, error=error, batch=None)


def shown(label, began, state="claimed", at=7):
    return line("status", at, began=began, run="a", state=state, label=label)


def in_order(place, started, ended):
    return ran(str(place), started, ended, "in_order", facts={"key": "k", "round_number": 0, "place": place})


def marked(*states):
    """Return one run of the `on_end` task for each state."""
    return [
        each
        for number, state in enumerate(states)
        for each in ran(f"m{number}", 3 + number, 4 + number, "mark", facts={"of": "a", "state": state})
    ]


def ticked(schedules, when, name=""):
    """Return the executions of one tick, for each source and tenant."""
    return [
        each
        for source, tenant in schedules
        for each in ran(
            f"{name}{source} {tenant}", 9, 10, "tick", tenant=tenant, facts={"source": source, "tick": when}
        )
    ]


def fanned_out(*, but):
    return ticked([("entry", tenant) for tenant in QUIET if not tenant.startswith(but)], 2)


def caught_up(tenant):
    """Return the tenant's run of the tick that follows that of `fanned_out()`. It is fired 2 s late."""
    return ran("late", 9, 10, "tick", tenant=tenant, facts={"source": "entry", "tick": 5, "fired_at": 7})


ROW = [("row", TENANT)]
OUTAGE = disturbed("restart", 1, 6, "default")
REPLACED = fanned_out(but="east-moving") + caught_up("east-moving")
NEXT_TICK = [each for tenant in QUIET for each in caught_up(tenant)]
LOCKED_OUT = fanned_out(but="east-2") + NEXT_TICK
DOOMED = line("doomed", run="a", state="failed", error="TaskTimeout")
TWO_AT_ONCE = ran("a", 2, 9) + ran("b", 4, 9)
REPEAT = ran("a", 1, 2) + ran("a", 5, 6)
CUT_OFF = ran("a", 1, None) + ran("a", 5, 6)
GROUP = edit("cap", 1, 0, subject="default-group") + edit("parent", "default-group", 0)
SHARED = ran("a", 1, 9, queue="service") + ran("b", 1, 9, queue="service", tenant="other")
TWO_ENDS = line("stored end", 1, run="a", state="failed") + line("stored end", 2, run="a", state="completed")
KEY = {"key": 1}
STAGED = {"task": "staged", "facts": {"name": "b", "after": {"a": "returned"}}}
STAGE = ran("b", 3, 4, **STAGED)
LABELLED = ran("a", 1, 2, facts={"label": "first"}) + ran("a", 5, 8, facts={"label": "second"})

# The rule, the lines that both histories have, those of the sound one, and those of the forged one.
CASES = [
    *(
        ("every_row_ends_in_its_runs_final_state", TWO_ENDS, marked("failed", "completed"), marked(*forged))
        for forged in (["failed"], ["completed", "failed"], ["failed", "completed", "completed"])
    ),
    ("no_run_is_lost", enqueued("a"), ran("a", 1, 2), []),
    ("no_run_is_lost", enqueued("a") + ran("a", 1, None), line("cancel", began=1, runs=["a"]), []),
    ("no_run_is_lost", enqueued("a") + ran("a", 1, 2, outcome="raised"), left("failed"), []),
    ("only_doomed_runs_fail", left("failed"), DOOMED, []),
    ("only_doomed_runs_fail", [], [], left("poisoned")),
    ("doomed_runs_end_as_foretold", DOOMED, left("failed", "TaskTimeout"), left("failed", "KeyError")),
    ("doomed_runs_end_as_foretold", DOOMED + enqueued("a"), left("failed", "TaskTimeout"), []),
    ("a_rollback_leaves_no_run", line("rolled back", run="a"), ran("b", 1, 2), ran("a", 1, 2)),
    ("a_repeat_has_a_cause", REPEAT, disturbed("kill", 3, 4), []),
    ("a_repeat_has_a_cause", REPEAT, disturbed("kill", 3, 4), disturbed("kill", 3, 4, "supervised")),
    ("a_repeat_has_a_cause", REPEAT, disturbed("stop", 0, 4), disturbed("stop", 0, 0.5)),
    ("a_repeat_has_a_cause", REPEAT, disturbed("stop", 3, 8), disturbed("stop", 7, 8)),
    (
        "a_repeat_has_a_cause",
        REPEAT,
        disturbed("restart", 3, 4, "default"),
        disturbed("restart", 3, 4, "east"),
    ),
    ("a_repeat_has_a_cause", disturbed("terminate", 1, 4) + exited(4, 75), CUT_OFF, REPEAT),
    # The drain ends at 4.
    (
        "a_repeat_has_a_cause",
        disturbed("terminate", 1, 5) + exited(5, 75) + ran("a", 6, 7),
        ran("a", 0.5, 4.1, is_isolated=True),
        ran("a", 0.5, 3.9, is_isolated=True),
    ),
    (
        "a_repeat_has_a_cause",
        disturbed("terminate", 1, 5) + exited(5, 75) + ran("a", 6, 7),
        ran("a", 0.5, 4.1, outcome="raised"),
        ran("a", 0.5, 4.1),
    ),
    ("a_repeat_has_a_cause", ran("a", 1, 3, outcome="snoozed"), ran("a", 4, 5), ran("a", 2, 5)),
    ("a_repeat_has_a_cause", CUT_OFF, disturbed("crash", 2, 2), disturbed("crash", 2, 2, pid=2)),
    (
        "an_orderly_stop_spends_no_attempt",
        ran("a", 1, None) + disturbed("terminate", 1, 4) + exited(4, 75),
        ran("a", 5, 6),
        ran("a", 5, 6, attempt=2),
    ),
    ("an_isolated_run_is_alone", ran("a", 1, 3, "apart"), ran("b", 2, 3, pid=2), ran("b", 2, 3)),
    ("progress_is_that_of_its_run", LABELLED, shown("second", 6), shown("second", 3, at=4)),
    ("progress_is_that_of_its_run", LABELLED, shown("first", 4), shown("foreign", 4)),
    ("a_serial_key_runs_once_at_a_time", in_order(0, 3, 5), in_order(1, 6, 7), in_order(1, 4, 7)),
    ("a_serial_key_keeps_its_order", in_order(0, 3, 5), in_order(1, 6, 7), in_order(1, 1, 2)),
    ("a_status_is_for_its_tenant", [], [], line("found by a stranger", run="a")),
    (
        "a_wait_ends_after_its_run",
        line("waited", 3, run="a", state="completed"),
        ran("a", 1, 2),
        ran("a", 1, 4),
    ),
    ("everything_drains", [], left("failed"), left("waiting")),
    ("the_doctor_finds_nothing", [], [], line("finding", database="east", id="debt", examples=[])),
    ("no_call_fails_unexpectedly", [], [], line("error", actor="caps.act_edit", text="deadlock detected")),
    ("a_worker_ends_only_when_told", exited(2, 0), disturbed("terminate", 1, 2), disturbed("stop", 1, 2)),
    ("a_worker_ends_only_when_told", disturbed("terminate", 1, 2), exited(2, 0), exited(2, 1)),
    (
        "a_worker_ends_only_when_told",
        disturbed("terminate", 5, 7) + exited(7, 1),
        disturbed("crash", 6, 6, pid=2),
        disturbed("crash", 3, 3, pid=2),
    ),
    (
        "a_worker_ends_only_when_told",
        disturbed("terminate", 1, 2),
        exited(2, 0),
        exited(2, -15),
    ),
    ("a_cap_holds", TWO_AT_ONCE, edit("cap", 2, 1), edit("cap", 1, 1)),
    # A cap that is lowered takes no slot away, and one that is being raised may be in force already.
    ("a_cap_holds", TWO_AT_ONCE, edit("cap", 1, 3, 5), edit("cap", 1, 3)),
    ("a_cap_holds", TWO_AT_ONCE + edit("cap", 1, 1), edit("cap", 2, 3, 5), edit("cap", 2, 5)),
    # The runs of a stopped worker count no longer.
    (
        "a_cap_holds",
        edit("cap", 1, 1) + ran("a", 2, 9) + ran("b", 4, 9, worker="supervised", database="east"),
        disturbed("stop", 3, 8),
        disturbed("stop", 5, 8),
    ),
    (
        "a_queue_cap_holds",
        ran("a", 1, 3, queue="imports"),
        ran("b", 2, 3, queue="imports", tenant="default-2"),
        ran("b", 2, 3, queue="imports"),
    ),
    (
        "a_groups_cap_holds",
        GROUP + ran("a", 2, 9) + ran("b", 4, 9, tenant="default-2"),
        edit("parent", "default-group", 5, subject="default-2"),
        edit("parent", "default-group", 3, subject="default-2"),
    ),
    (
        "a_rate_holds",
        edit("rate", 5, 0) + ran("a", 1, 2) + ran("b", 3, 4) + ran("c", 3, 4),
        ran("d", 3.2, 4) + ran("e", 3.2, 4, is_admission=False),
        ran("d", 3.19, 4),
    ),
    ("a_pause_holds", edit("pause", True, 1, 2), ran("a", 3, 4, claimed=1.5), ran("a", 3, 4)),
    (
        "a_pause_holds",
        edit("pause", True, 1) + ran("a", 3, 4),
        edit("pause", False, 2, 5),
        edit("pause", False, 4),
    ),
    *(
        ("a_pause_holds", GROUP + ran("a", 3, 4), [], edit("pause", True, 1, subject=subject))
        for subject in ("default-group", "default", "work", "the domain")
    ),
    (
        "the_urgent_go_first",
        ran("a", 2, 3, "ranked", facts={"batch": 1, "priority": 0}),
        ran("b", 4, 5, "ranked", facts={"batch": 1, "priority": 1}, first_claimed=1),
        ran("b", 4, 5, "ranked", facts={"batch": 1, "priority": 1}),
    ),
    (
        "the_urgent_go_first",
        ran("a", 2, 3, "ranked", facts={"batch": 1, "priority": 0}),
        ran("b", 4, 5, "ranked", facts={"batch": 1, "priority": 1}, is_admission=False),
        ran("b", 4, 5, "ranked", facts={"batch": 1, "priority": 1}),
    ),
    (
        "a_key_runs_once_at_a_time",
        ran("a", 1, 3, "keyed", facts=KEY),
        ran("b", 4, 5, "keyed", facts=KEY),
        ran("b", 2, 5, "keyed", facts=KEY),
    ),
    *(
        (
            "an_absorbed_enqueue_is_followed_by_a_start",
            enqueued("a", "keyed", key=1, returned=2, committing=5),
            ran("a", started, 9, "keyed", facts=KEY),
            ran("a", 3, 9, "keyed", facts=KEY),
        )
        for started in (1, 6)
    ),
    (
        "a_retry_follows_a_failure_and_its_backoff",
        ran("a", 1, 2, "flaky", outcome="raised", facts={"failures": 0}),
        ran("a", 2.4, 3, "flaky", facts={"failures": 1}),
        ran("a", 2.2, 3, "flaky", facts={"failures": 1}),
    ),
    (
        "a_checkpoint_is_kept",
        line("checkpoint", 2, run="a", page=2),
        ran("a", 3, 4, "export", facts={"page": 2}),
        ran("a", 3, 4, "export", facts={"page": 1}),
    ),
    (
        "a_snooze_lasts",
        ran("a", 1, 2, "snoozer", outcome="snoozed", facts={"has_slept": False}),
        ran("a", 2.6, 3, "snoozer", facts={"has_slept": True}),
        ran("a", 2.4, 3, "snoozer", facts={"has_slept": True}),
    ),
    (
        "a_signal_reaches_its_own_run",
        [],
        ran("a", 1, 2, "waiter", facts={"signals": ["a"]}),
        ran("a", 1, 2, "waiter", facts={"signals": ["b"]}),
    ),
    ("a_task_is_stopped_at_its_limit", [], ran("a", 1, 2, "slow", outcome="raised"), ran("a", 1, 2, "slow")),
    (
        "a_cancelled_run_stays_cancelled",
        line("cancel", 2, began=1, runs=["a"]),
        ran("a", 3, 4, claimed=1.5),
        ran("a", 3, 4),
    ),
    (
        "a_failed_run_waits_for_its_retry",
        ran("a", 4, 5, "broken_once", facts={"has_failed": True}, first_claimed=1),
        line("retry", 3, began=2, tenant=TENANT),
        line("retry", 7, began=6, tenant=TENANT),
    ),
    ("a_stage_follows_the_members_before_it", STAGE, ran("a", 1, 2), ran("a", 1, 4)),
    ("a_stage_follows_the_members_before_it", STAGE, ran("a", 1, 2), ran("a", 1, 2, outcome="raised")),
    ("a_stage_is_inserted_once", STAGE, ran("b", 5, 6, **STAGED), ran("c", 5, 6, **STAGED)),
    ("a_batch_completes_or_reports_a_failure_but_not_both", STAGE, [], line("not to run", run="b")),
    (
        "a_quota_holds",
        [each for run in "abc" for each in line("enqueued", run=run, tenant="east-limited") + ran(run, 1, 9)]
        + line("enqueued", 4, run="d", tenant="east-limited")
        + ran("d", 5, 6),
        ran("a", 2, 3),
        ran("a", 2, 3, outcome="raised"),
    ),
    (
        "a_quota_holds",
        [each for run in "abc" for each in line("enqueued", run=run, tenant="east-limited") + ran(run, 2, 3)]
        + ran("d", 5, 6),
        line("enqueued", 4, run="d", tenant="east-limited"),
        line("enqueued", 1, run="d", tenant="east-limited"),
    ),
    (
        "debounced_calls_do_not_overlap",
        ran("a", 1, 3, "debounced", facts=KEY),
        ran("b", 4, 5, "debounced", facts=KEY),
        ran("b", 2, 5, "debounced", facts=KEY),
    ),
    (
        "a_call_follows_each_commit",
        line("debounced", 2, tenant=TENANT, key=1, committing=2) + ran("a", 1, 3, "debounced", facts=KEY),
        ran("b", 4, 5, "debounced", facts=KEY),
        ran("b", 4, None, "debounced", facts=KEY),
    ),
    (
        "a_late_run_is_not_called",
        [],
        ran("a", 1, 2, "perishable", facts={"is_hopeless": False}),
        ran("a", 1, 2, "perishable", facts={"is_hopeless": True}),
    ),
    (
        "a_run_that_has_started_does_not_expire",
        ran("a", 1, 2, "perishable", outcome="snoozed"),
        ran("a", 3, 4, "perishable"),
        [],
    ),
    ("an_id_is_used_once", [], [], line("id used again", run="a", tenant=TENANT)),
    ("a_tick_fires_once", ticked(ROW, 2), ticked(ROW, 2) + ticked(ROW, 3, "next"), ticked(ROW, 2, "second")),
    ("a_fan_out_leaves_no_tenant_out", [], fanned_out(but=()), fanned_out(but="east-2")),
    ("a_fan_out_leaves_no_tenant_out", [], fanned_out(but="east"), fanned_out(but="east-moving")),
    ("a_fan_out_leaves_no_tenant_out", REPLACED, OUTAGE, disturbed("restart", 1, 4, "default")),
    ("a_fan_out_leaves_no_tenant_out", REPLACED, OUTAGE, disturbed("restart", 8, 9, "default")),
    ("a_fan_out_leaves_no_tenant_out", OUTAGE, REPLACED, fanned_out(but="east-moving")),
    ("a_fan_out_leaves_no_tenant_out", OUTAGE, fanned_out(but="east-moving") + NEXT_TICK, LOCKED_OUT),
    ("a_fan_out_leaves_no_tenant_out", LOCKED_OUT, disturbed("stop", 1, 6), disturbed("stop", 1, 4)),
    ("a_fan_out_leaves_no_tenant_out", LOCKED_OUT, disturbed("stop", 1, 6), disturbed("kill", 1, 6)),
    ("a_fan_out_leaves_no_tenant_out", disturbed("stop", 1, 6), LOCKED_OUT, fanned_out(but="east-2")),
    ("no_schedule_stops", line("calm", 5) + ticked(SCHEDULES - {*ROW}, 6), ticked(ROW, 6), ticked(ROW, 4)),
    (
        "a_shared_cap_holds",
        SHARED,
        ran("c", 5, 6, queue="service", database="east"),
        ran("c", 5, 6, queue="service"),
    ),
    ("a_shared_rate_holds", SHARED, ran("c", 1.3, 6, queue="service"), ran("c", 1.2, 6, queue="service")),
    ("old_runs_are_pruned", [], left("failed"), left("completed")),
    ("a_batch_goes_with_its_last_run", [], [], line("bare batch", batch="b", database="east")),
    ("a_removed_tenant_is_gone", line("removed", 3, tenant=TENANT), ran("a", 1, 2), ran("a", 4, 5)),
    (
        "a_removed_tenant_is_gone",
        line("tenants", database="east", model="Partition", tenants=[TENANT]),
        line("removed", tenant="other"),
        line("removed", tenant=TENANT),
    ),
]
RULES = {name.partition(".rule_")[2]: rule for name, rule in features.find("rule_").items()}


@pytest.mark.parametrize(("name", "shared", "sound", "forged"), CASES, ids=[case[0] for case in CASES])
def test_a_rule_tells_a_forged_history_from_a_sound_one(name, shared, sound, forged):
    assert list(RULES[name](History(shared + sound))) == []
    assert list(RULES[name](History(shared + forged)))


def test_every_rule_has_a_forged_history():
    assert {case[0] for case in CASES} == set(RULES)
    assert len(RULES) == len(features.find("rule_"))


def test_the_verdict_names_the_broken_rules():
    assert list(features.violations(History(enqueued("a")))) == ["delivery.rule_no_run_is_lost"]
