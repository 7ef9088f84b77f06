"""Compares what `stale()` predicts with what a reap and a claim do, on a random state."""

import random
from collections import Counter
from datetime import timedelta

from django.db import transaction
from django.utils import timezone

from tenantfair import leases
from tenantfair.models import Run
from tests.support.factories import LONG_AGO, STATES, RunFactory, claim, policy_in_force


def check_state(seed):
    """Check the state of one seed in a transaction that is rolled back, and count the predicted actions."""
    chance = random.Random(seed)
    with transaction.atomic():
        most, lease = chance.choice((1, 2, 5, 14)), chance.choice((600, 3600))
        recovery = chance.choice(("automatic", "manual"))
        gates = {"reaper_enabled": True, "reaper_dry_run_only": False}
        policy_in_force(max_attempts=most, lease_seconds=lease, lease_recovery=recovery, **gates)
        expired = _create_runs(chance, most, lease)
        limit = chance.choice((1, 2, 5, 100))

        predicted = {each.run_id: each.would_action for each in leases.stale(limit)}
        assert list(predicted) == expired[:limit]
        if recovery == "automatic" and seed % 5 == 0:
            _check_claim(predicted)
        before = _rows()
        reaped = leases.reap("check", limit).actions
        assert [(each.run_id, each.action) for each in reaped] == list(predicted.items())
        for run_id, row in _rows().items():
            _check_row(before[run_id], row, predicted.get(run_id))
        transaction.set_rollback(True)
    return Counter(predicted.values())


def _create_runs(chance, most, lease):
    """Create runs in any state, and return the ids of those with an expired lease, the oldest first."""
    now, created = timezone.now(), []
    for _ in range(chance.randrange(12)):
        state = chance.choice(("claimed", "claimed", chance.choice(STATES)))
        run = RunFactory.build(**{state: True}, tenant_id=chance.choice((None, "a", "b", "c")))
        if state == "claimed":
            run.claimed_at = chance.choice(
                (now, LONG_AGO, *(now - timedelta(seconds=lease + n) for n in (-300, 1)))
            )
            run.claim_attempts = chance.choice((0, 1, most - 1, most, most + 1, chance.randrange(most)))
        created.append(run)
    Run.objects.bulk_create(created)
    expired = [run for run in created if run.claimed_at and run.claimed_at < now - timedelta(seconds=lease)]
    return [run.run_id for run in sorted(expired, key=lambda run: run.claimed_at)]


def _rows():
    return {row["run_id"]: row for row in Run.objects.values()}


def _check_claim(predicted):
    """A claim poisons exactly the runs that a reap would."""
    with transaction.atomic():
        batch = claim(100)
        done = {run.run_id: "retry" for run in batch.leases} | {
            run.run_id: "dead_letter" for run in batch.poisoned
        }
        assert {run_id: done.get(run_id) for run_id in predicted} == predicted
        transaction.set_rollback(True)


def _check_row(before, after, action):
    if action is None:
        assert after == before
        return
    changes = dict.fromkeys(("claim_token", "claimed_at", "claimed_by", "tenant_admitted_at"))
    changes |= {name: after[name] for name in ("updated_at", "errors")}
    if action == "retry":
        seconds = min(max(10, 5 * 2 ** before["claim_attempts"]), 10_240)
        changes["wake_at"] = after["updated_at"] + timedelta(seconds=seconds)
    else:
        changes |= {"poisoned_at": after["updated_at"], "poison_reason": "max_claim_attempts_exceeded"}
    assert after == before | changes
