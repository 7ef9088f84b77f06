"""Which waits a certificate judges, with which counts, and what excuses a missed visit."""

import pytest

from tenantfair import policy, runs
from tenantfair.certify import Counts, Reason, Rule, recorder
from tenantfair.certify.verdict import Peak
from tenantfair.sql import manifest
from tests.certify.scene import certified, claim
from tests.support.claims import Gate, at, open_claim_domain
from tests.support.db import markers
from tests.support.db.rows import in_background, result

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def backlogged_domain():
    with open_claim_domain() as found:
        found.policy(50)
        found.queued("hot", 40)
        yield found


def claims(backlogged_domain, number):
    return [scope for _ in range(number) for scope in claim(backlogged_domain).scopes]


def waits_of(certificate, scope):
    assert certificate.violations == []
    return [window for window in certificate.windows if window.scope == scope]


def rules(certificate):
    return [violation.rule for violation in certificate.violations]


def test_a_wait_behind_a_weighted_tenant_reaches_its_bound(backlogged_domain):
    def play():
        backlogged_domain.options("hot", weight=3)
        backlogged_domain.queued("target")
        assert claims(backlogged_domain, 4) == ["hot", "hot", "hot", "target"]

    (wait,) = waits_of(certified(play), "target")
    assert (wait.seen, wait.limit) == (Counts(1, 3, 4), Counts(1, 24, 4))


CHANGES = {
    "a join": lambda backlogged_domain: backlogged_domain.queued("new"),
    "a leave": lambda backlogged_domain: backlogged_domain.db.execute(
        "DELETE FROM tenantfair_run WHERE scope_key = 'hot'"
    ),
    "an override": lambda backlogged_domain: backlogged_domain.override("target", 3),
    "a weight": lambda backlogged_domain: backlogged_domain.options("other", weight=2),
    "the policy": lambda backlogged_domain: backlogged_domain.options(max_active=7, scan_budget=40),
    "a rollback": lambda backlogged_domain: backlogged_domain.holding(
        "SELECT tenantfair_claim(now(), now(), 1, 5, NULL, false)"
    ).rollback(),
}


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_a_wait_with_a_change_in_it_is_judged_whole(backlogged_domain, change):
    def play():
        backlogged_domain.queued("other")
        backlogged_domain.queued("target")
        claims(backlogged_domain, 1)
        change(backlogged_domain)
        assert claims(backlogged_domain, 2) == ["other", "target"]

    (wait,) = waits_of(certified(play), "target")
    assert wait.seen == Counts(2, 2, 3)


def test_waits_that_the_recording_cuts_are_counted_and_not_passed(backlogged_domain):
    backlogged_domain.queued("target", 5)
    certificate = certified(lambda: claims(backlogged_domain, 3))
    assert certificate.ineligible == {Reason.BEGAN: 2, Reason.OPEN: 1}
    assert (certificate.judged, certificate.waits) == (1, 4)


@pytest.mark.parametrize("share", ["starts", "slots"])
def test_a_claim_is_not_blamed_for_a_write_between_its_start_and_that_of_the_recording(
    backlogged_domain, monkeypatch, share
):
    domain, add_triggers, session = backlogged_domain, recorder.add_triggers, backlogged_domain.session()
    domain.options(share=share)

    def begin_a_claim(*args, **options):
        add_triggers(*args, **options)
        session.execute("BEGIN")
        assert claim(domain, 20, by=session).scopes == ["hot"] * 20
        domain.queued("target", 2)

    def play():
        session.execute("COMMIT")
        assert claims(domain, 1) == ["target"]
        domain.queued("late")
        claim(domain, 20)

    monkeypatch.setattr(recorder, "add_triggers", begin_a_claim)
    certificate = certified(play)

    assert (certificate.violations, certificate.holds) == ([], True)
    # The first claim's runs still count against the cap.
    assert certificate.peaks["hot"] == Peak(38, 50)


def test_a_cursor_that_is_set_by_hand_passes_no_wait_across_it(backlogged_domain):
    def play():
        backlogged_domain.queued("target")
        claims(backlogged_domain, 1)
        backlogged_domain.options(scan_ring_position=0)
        claims(backlogged_domain, 1)

    certificate = certified(play)
    assert certificate.ineligible[Reason.MISSING] == 1
    assert waits_of(certificate, "target") == []


def test_no_wait_passes_if_any_function_is_replaced(backlogged_domain):
    def play():
        backlogged_domain.queued("target", 5)
        claims(backlogged_domain, 4)
        markers.define(backlogged_domain.db, manifest.functions()["tenantfair_lanes"].definition)

    certificate = certified(play)
    assert (certificate.judged, certificate.ineligible[Reason.FUNCTION], certificate.holds) == (0, 3, False)


def test_a_tenant_alone_proves_nothing(backlogged_domain):
    certificate = certified(lambda: claims(backlogged_domain, 3))
    assert (certificate.judged, certificate.violations, certificate.holds) == (2, [], False)


@pytest.mark.parametrize(("failures", "broken"), [(1, [Rule.FAILURES]), (2, [])])
@pytest.mark.parametrize("lock", ["run", "partition"])
def test_locks_that_leave_no_trace_must_be_allowed(backlogged_domain, lock, failures, broken):
    def play():
        runs = backlogged_domain.queued("target")
        holder = (
            backlogged_domain.locking_runs(*runs)
            if lock == "run"
            else backlogged_domain.locking_partition("target")
        )
        assert claims(backlogged_domain, 3) == ["hot"] * 3
        holder.rollback()
        assert claims(backlogged_domain, 1) == ["target"]

    certificate = certified(play, failures=failures)
    assert rules(certificate) == broken
    assert [w.failures for w in certificate.windows if w.scope == "target"] == ([] if broken else [2])


@pytest.mark.parametrize(
    ("write", "broken"),
    [
        ("UPDATE tenantfair_run SET failures = 1 WHERE scope_key = 'target' AND wake_at IS NOT NULL", []),
        ("UPDATE tenantfair_partition SET max_active = 9 WHERE scope_key = 'target'", []),
        (
            "UPDATE tenantfair_run SET failures = 1 WHERE scope_key = 'target' AND wake_at IS NULL",
            [Rule.FAILURES],
        ),
    ],
)
def test_a_committed_write_explains_a_miss_if_it_held_what_the_claim_wanted(backlogged_domain, write, broken):
    def play():
        backlogged_domain.claimed("target")
        (run,) = backlogged_domain.queued("target")
        holder = backlogged_domain.holding(write)
        holder.execute("SELECT FROM tenantfair_run WHERE id = %s FOR UPDATE", [run])
        assert claims(backlogged_domain, 2) == ["hot"] * 2
        holder.commit()
        assert claims(backlogged_domain, 1) == ["target"]

    assert rules(certified(play)) == broken


def test_a_tenant_that_arrives_during_a_call_waits_from_the_next(backlogged_domain):
    claims(backlogged_domain, 1)
    # Installed before the recording, because a function that is replaced during it voids every wait.
    backlogged_domain.replace(markers.with_statement("pick", "PERFORM tests_barrier();"))

    def play():
        gate, caller = Gate(backlogged_domain), backlogged_domain.session()
        call = in_background(lambda: claim(backlogged_domain, by=caller))
        gate.await_arrival()
        backlogged_domain.queued("target")
        gate.open()
        assert result(call).scopes == ["hot"]
        assert claims(backlogged_domain, 1) == ["target"]

    (wait,) = waits_of(certified(play), "target")
    assert wait.seen == Counts(0, 0, 1)


def test_a_run_that_is_cancelled_during_a_call_is_no_miss(backlogged_domain):
    claims(backlogged_domain, 1)

    def play():
        runs = backlogged_domain.queued("target")
        assert backlogged_domain.while_stopped(lambda: backlogged_domain.finish(*runs), "pick").scopes == [
            "hot"
        ]

    assert certified(play).violations == []


def test_a_timers_wait_ends_with_the_call_during_which_its_tenant_is_held_back(domain):
    domain.replace(markers.with_statement("take_alarms", "PERFORM tests_barrier();"))

    def play():
        domain.queued("target", wake=5)
        claim(domain)
        gate, caller = Gate(domain), domain.session()
        call = in_background(lambda: claim(domain, by=caller, now=at(10)))
        gate.await_arrival()
        domain.options("target", paused=True)
        gate.open()
        assert result(call).scopes == []
        claim(domain, now=at(11))

    certificate = certified(play)
    assert certificate.violations == []
    (wait,) = waits_of(certificate, "target")
    assert wait.seen.calls == 1


def test_a_turn_that_follows_a_whole_lap_is_not_added_to_the_one_that_was_open(domain):
    def play():
        domain.policy(50)
        domain.queued("heavy", 2)
        domain.options("heavy", weight=3)
        assert claim(domain, 2).scopes == ["heavy"] * 2
        domain.finish(*domain.queued("gone"))
        gate, caller = Gate(domain), domain.session()
        call = in_background(lambda: claim(domain, by=caller))
        gate.await_arrival()
        domain.queued("heavy", 3)
        gate.open()
        assert result(call).scopes + claim(domain, 2).scopes == ["heavy"] * 3

    domain.replace(markers.with_statement("pick", "PERFORM tests_barrier();"))
    assert certified(play).violations == []


def test_a_timers_wait_begins_when_its_alarm_is_taken(backlogged_domain):
    def play():
        for n in range(40):
            backlogged_domain.queued(f"timer{n:02}", wake=5 + n / 100)
        while len(backlogged_domain.awake()) > 1:
            claim(backlogged_domain)
        for _ in range(2):
            claim(backlogged_domain, 30, now=at(10))

    (wait,) = waits_of(certified(play), "timer39")
    assert wait.seen.calls == 1


def test_debt_is_no_overshoot_and_the_peak_has_the_cap_of_its_time(backlogged_domain):
    def play():
        backlogged_domain.override("hot", 4)
        claim(backlogged_domain, 8)
        backlogged_domain.override("hot", 1)
        claim(backlogged_domain, 8)

    certificate = certified(play)
    assert (certificate.violations, certificate.peaks) == ([], {"hot": Peak(4, 4)})


@pytest.mark.parametrize("parent", [None, "group"])
def test_removing_a_tenant_and_creating_it_again_breaks_no_rule(backlogged_domain, parent):
    policy.configure("gone", parent=parent)
    backlogged_domain.queued("gone", 5)
    backlogged_domain.queued("target", 5)

    def play():
        claims(backlogged_domain, 2)
        runs.cancel_many(tenant_id="gone")
        assert runs.remove_tenant("gone").removed
        assert set(claims(backlogged_domain, 3)) == {"hot", "target"}
        backlogged_domain.queued("gone", 2)
        assert "gone" in claims(backlogged_domain, 4)

    assert waits_of(certified(play), "target")
