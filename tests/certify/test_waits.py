"""Which waits a certificate judges, with which counts, and what excuses a missed visit."""

import pytest

from tenantfair import policy, runs
from tenantfair.certify import Counts, Reason, Rule
from tenantfair.certify.verdict import Peak
from tenantfair.sql import manifest
from tests.certify.scene import certified, claim
from tests.support.claims import Gate, at, bench
from tests.support.db import markers
from tests.support.db.rows import in_background, result

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def domain():
    with bench() as found:
        found.policy(50)
        found.queued("hot", 40)
        yield found


def claims(domain, number):
    return [scope for _ in range(number) for scope in claim(domain).scopes]


def waits_of(certificate, scope):
    assert certificate.violations == []
    return [window for window in certificate.windows if window.scope == scope]


def rules(certificate):
    return [violation.rule for violation in certificate.violations]


def test_a_wait_behind_a_weighted_tenant_reaches_its_bound(domain):
    def play():
        domain.options("hot", weight=3)
        domain.queued("target")
        assert claims(domain, 4) == ["hot", "hot", "hot", "target"]

    (wait,) = waits_of(certified(play), "target")
    assert (wait.seen, wait.limit) == (Counts(1, 3, 4), Counts(1, 24, 4))


CHANGES = {
    "a join": lambda domain: domain.queued("new"),
    "a leave": lambda domain: domain.db.execute("DELETE FROM tenantfair_run WHERE scope_key = 'hot'"),
    "an override": lambda domain: domain.override("target", 3),
    "a weight": lambda domain: domain.options("other", weight=2),
    "the policy": lambda domain: domain.options(max_active=7, scan_budget=40),
    "a rollback": lambda domain: domain.holding(
        "SELECT tenantfair_claim(now(), now(), 1, 5, NULL, false)"
    ).rollback(),
}


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_a_wait_with_a_change_in_it_is_judged_whole(domain, change):
    def play():
        domain.queued("other")
        domain.queued("target")
        claims(domain, 1)
        change(domain)
        assert claims(domain, 2) == ["other", "target"]

    (wait,) = waits_of(certified(play), "target")
    assert wait.seen == Counts(2, 2, 3)


def test_waits_that_the_recording_cuts_are_counted_and_not_passed(domain):
    domain.queued("target", 5)
    certificate = certified(lambda: claims(domain, 3))
    assert certificate.ineligible == {Reason.BEGAN: 2, Reason.OPEN: 1}
    assert (certificate.judged, certificate.waits) == (1, 4)


def test_a_cursor_that_is_set_by_hand_passes_no_wait_across_it(domain):
    def play():
        domain.queued("target")
        claims(domain, 1)
        domain.options(scan_ring_position=0)
        claims(domain, 1)

    certificate = certified(play)
    assert certificate.ineligible[Reason.MISSING] == 1
    assert waits_of(certificate, "target") == []


def test_no_wait_passes_if_any_function_is_replaced(domain):
    def play():
        domain.queued("target", 5)
        claims(domain, 4)
        markers.define(domain.db, manifest.functions()["tenantfair_lanes"].definition)

    certificate = certified(play)
    assert (certificate.judged, certificate.ineligible[Reason.FUNCTION], certificate.holds) == (0, 3, False)


def test_a_tenant_alone_proves_nothing(domain):
    certificate = certified(lambda: claims(domain, 3))
    assert (certificate.judged, certificate.violations, certificate.holds) == (2, [], False)


@pytest.mark.parametrize(("failures", "broken"), [(1, [Rule.FAILURES]), (2, [])])
@pytest.mark.parametrize("lock", ["run", "partition"])
def test_locks_that_leave_no_trace_must_be_allowed(domain, lock, failures, broken):
    def play():
        runs = domain.queued("target")
        holder = domain.locking_runs(*runs) if lock == "run" else domain.locking_partition("target")
        assert claims(domain, 3) == ["hot"] * 3
        holder.rollback()
        assert claims(domain, 1) == ["target"]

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
def test_a_committed_write_explains_a_miss_if_it_held_what_the_claim_wanted(domain, write, broken):
    def play():
        domain.claimed("target")
        (run,) = domain.queued("target")
        holder = domain.holding(write)
        holder.execute("SELECT FROM tenantfair_run WHERE id = %s FOR UPDATE", [run])
        assert claims(domain, 2) == ["hot"] * 2
        holder.commit()
        assert claims(domain, 1) == ["target"]

    assert rules(certified(play)) == broken


def test_a_tenant_that_arrives_during_a_call_waits_from_the_next(domain):
    claims(domain, 1)
    # Installed before the recording, because a function that is replaced during it voids every wait.
    domain.replace(markers.with_statement("pick", "PERFORM tests_barrier();"))

    def play():
        gate, caller = Gate(domain), domain.session()
        call = in_background(lambda: claim(domain, by=caller))
        gate.await_arrival()
        domain.queued("target")
        gate.open()
        assert result(call).scopes == ["hot"]
        assert claims(domain, 1) == ["target"]

    (wait,) = waits_of(certified(play), "target")
    assert wait.seen == Counts(0, 0, 1)


def test_a_run_that_is_cancelled_during_a_call_is_no_miss(domain):
    claims(domain, 1)

    def play():
        runs = domain.queued("target")
        assert domain.while_stopped(lambda: domain.finish(*runs), "pick").scopes == ["hot"]

    assert certified(play).violations == []


def test_a_timers_wait_begins_when_its_alarm_is_taken(domain):
    def play():
        for n in range(40):
            domain.queued(f"timer{n:02}", wake=5 + n / 100)
        while len(domain.awake()) > 1:
            claim(domain)
        for _ in range(2):
            claim(domain, 30, now=at(10))

    (wait,) = waits_of(certified(play), "timer39")
    assert wait.seen.calls == 1


def test_debt_is_no_overshoot_and_the_peak_has_the_cap_of_its_time(domain):
    def play():
        domain.override("hot", 4)
        claim(domain, 8)
        domain.override("hot", 1)
        claim(domain, 8)

    certificate = certified(play)
    assert (certificate.violations, certificate.peaks) == ([], {"hot": Peak(4, 4)})


@pytest.mark.parametrize("parent", [None, "group"])
def test_removing_a_tenant_and_creating_it_again_breaks_no_rule(domain, parent):
    policy.configure("gone", parent=parent)
    domain.queued("gone", 5)
    domain.queued("target", 5)

    def play():
        claims(domain, 2)
        runs.cancel_many(tenant_id="gone")
        assert runs.remove_tenant("gone").removed
        assert set(claims(domain, 3)) == {"hot", "target"}
        domain.queued("gone", 2)
        assert "gone" in claims(domain, 4)

    assert waits_of(certified(play), "target")
