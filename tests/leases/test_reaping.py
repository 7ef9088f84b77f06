"""What a reap writes, and when it is refused."""

from datetime import timedelta

import pytest
from django.utils import timezone

from tenantfair import audit, leases, policy, runs
from tenantfair.exceptions import InvalidOption, RunPoisoned, StaleClaim, StaleVersion
from tenantfair.models import AuditEntry, Policy, Run
from tests.support.factories import LONG_AGO, claim, lease_of, policy_in_force, run_in, snapshot

pytestmark = pytest.mark.django_db

OPEN = {"reaper_enabled": True, "reaper_dry_run_only": False}


@pytest.mark.parametrize(
    ("actor", "columns", "reason"),
    [
        (None, OPEN, "actor_required"),
        ("", OPEN, "actor_required"),
        (" \t", {"paused": True}, "actor_required"),
        ("ann", {**OPEN, "paused": True}, "domain_paused"),
        ("ann", {"paused": True}, "domain_paused"),
        ("ann", {}, "reaper_disabled"),
        ("ann", {"reaper_dry_run_only": False}, "reaper_disabled"),
        ("ann", {"reaper_enabled": True}, "dry_run_only"),
    ],
)
def test_a_refusal_has_a_reason_and_changes_nothing(actor, columns, reason):
    policy_in_force(**columns)
    run = run_in("claimed")
    before = snapshot(run), AuditEntry.objects.count()
    result = leases.reap(actor=actor, limit=10)
    assert (result.refused, result.reason, result.actions) == (True, reason, ())
    assert (snapshot(run), AuditEntry.objects.count()) == before


def test_a_domain_without_a_policy_row_refuses():
    Policy.objects.all().delete()
    assert leases.reap(actor="ann").reason == "reaper_disabled"


@pytest.mark.parametrize("actor", [7, b"ann", "a\0b", "a\nb", "x" * 256])
def test_an_actor_that_cannot_be_recorded_is_an_error(actor):
    with pytest.raises(InvalidOption, match="an actor is"):
        leases.reap(actor=actor)


def test_the_back_off_doubles_ten_times():
    policy_in_force(**OPEN, max_attempts=100)
    seconds = {0: 10, 1: 10, 2: 20, 3: 40, 10: 5120, 11: 10240, 12: 10240, 99: 10240}
    for attempts in seconds:
        run_in("claimed", claim_attempts=attempts)

    result = leases.reap(actor="ann")

    assert (result.refused, result.reason, result.retried, result.dead_lettered) == (False, None, 8, 0)
    assert {each.attempts: each.backoff.total_seconds() for each in result.actions} == seconds
    for each in result.actions:
        run = Run.objects.get(run_id=each.run_id)
        assert run.wake_at == each.due_at == run.updated_at + each.backoff
        assert (run.claim_attempts, run.failures, run.claimed_by) == (each.attempts, 0, None)
        assert runs.get(run.run_id).state == "scheduled"


def test_it_frees_the_slot_and_refuses_the_former_holder():
    policy_in_force(**OPEN, max_active=1, lease_recovery="manual")
    old, waiting = lease_of(run_in("claimed")), run_in("queued")
    assert not claim().leases

    leases.reap(actor="ann")

    before = snapshot(old.run_id)
    assert runs.finish([runs.Completed(old, 1)]) == set()
    with pytest.raises(StaleClaim):
        runs.checkpoint(old, {})
    assert snapshot(old.run_id) == before
    assert [lease.run_id for lease in claim(5).leases] == [waiting.run_id]


def test_a_run_that_always_kills_its_worker_is_poisoned_after_as_many_starts_as_by_claims(
    caplog, django_capture_on_commit_callbacks
):
    policy_in_force(**OPEN, max_attempts=3, lease_recovery="manual")
    run, actions = run_in("queued"), []
    while claim(now=timezone.now() + timedelta(days=1)).leases:
        Run.objects.update(claimed_at=LONG_AGO)
        with django_capture_on_commit_callbacks(execute=True):
            actions += [(each.attempts, each.action) for each in leases.reap(actor="ann").actions]

    assert actions == [(1, "retry"), (2, "retry"), (3, "dead_letter")]
    run.refresh_from_db()
    assert (run.poison_reason, run.tenant_admitted_at) == ("max_claim_attempts_exceeded", None)
    (record,) = caplog.records
    assert (record.event, record.run_id, record.exc_info[0]) == ("run_poisoned", str(run.run_id), RunPoisoned)
    runs.retry(run.run_id)
    assert claim().leases


def test_the_reap_is_the_runs_last_error_and_ten_are_kept():
    policy_in_force(**OPEN)
    errors = [{"exception_class_path": "builtins.ValueError", "traceback": str(n)} for n in range(10)]
    run = run_in("claimed", errors=errors)
    leases.reap(actor="ann")
    run.refresh_from_db()
    assert run.errors[:-1] == errors[1:]
    assert run.errors[-1]["exception_class_path"] == "tenantfair.exceptions.StaleClaim"


def test_each_tenant_gets_one_entry_in_its_history():
    policy_in_force(**OPEN)
    first, last = run_in("claimed"), run_in("claimed", claim_attempts=5)
    other = run_in("claimed", tenant_id=None)

    assert len(leases.reap(actor="ann").actions) == 3
    assert leases.reap(actor="bob") == leases.ReapResult()

    entries = AuditEntry.objects.filter(action="reap").order_by("scope_key")
    assert list(entries.values_list("actor", "scope_key", "before", "after")) == [
        ("ann", "", {"expired": 1}, {"retried": 1, "poisoned": 0, "runs": [str(other.run_id)]}),
        ("ann", "acme", {"expired": 2}, {"retried": 1, "poisoned": 1, "runs": [str(first), str(last)]}),
    ]


def test_nothing_is_reaped_if_it_cannot_be_recorded(monkeypatch):
    policy_in_force(**OPEN)
    run = run_in("claimed")
    before = snapshot(run)
    monkeypatch.setattr(audit, "record_each", lambda *_, **__: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        leases.reap(actor="ann")
    assert snapshot(run) == before


@pytest.mark.parametrize("prepare", [policy_in_force, lambda: None], ids=["initialised", "uninitialised"])
def test_each_gate_is_set_by_itself_and_recorded(prepare):
    prepare()
    assert (policy.get_default().reaper_enabled, policy.get_default().reaper_dry_run_only) == (False, True)
    with audit.acting_as("ann"):
        armed = policy.put_reaper(enabled=True)
    assert (armed.reaper_enabled, armed.reaper_dry_run_only) == (True, True)
    entry = AuditEntry.objects.get(actor="ann")
    assert (entry.actor, entry.before, entry.after) == (
        "ann",
        {"reaper_enabled": False},
        {"reaper_enabled": True},
    )

    with pytest.raises(StaleVersion):
        policy.put_reaper(dry_run_only=False, expected_version=armed.version + 1)
    policy.put_reaper(dry_run_only=False, expected_version=armed.version)
    policy.synchronize()
    assert not leases.reap(actor="ann").refused


@pytest.mark.parametrize("gates", [{}, {"enabled": 1}, {"enabled": True, "dry_run_only": "false"}])
def test_a_gate_is_a_boolean(gates):
    before = policy.get_default()
    with pytest.raises(InvalidOption):
        policy.put_reaper(**gates)
    assert policy.get_default() == before
