"""The single steps of the state machine: each done for real and to the reference, the answers compared."""

from __future__ import annotations

import time
import uuid
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from copy import deepcopy
from dataclasses import replace
from datetime import timedelta
from typing import Any

from tenantfair import runs
from tenantfair.claim import claim_due, due_work_exists
from tenantfair.exceptions import RunExists, RunNotActive, RunNotFound, StaleClaim
from tests.spec import reference
from tests.support.randomized.stored_domain import read_domain, read_due_alarms, read_nudges
from tests.support.state_machine.domain import ServerDomain
from tests.support.state_machine.options import Settings
from tests.support.state_machine.outcomes import backoff, outcome
from tests.support.tasks import add

# What is due at a random time gets this delay instead.
PUT_OFF = 39_000

Step = Sequence[Any]
# A tenant, a delay, a queue and a priority.
New = tuple[str | None, int, str, int]


class Steps:
    """`ids` are those of all runs there ever were, `leases` all that were ever given out, good or not."""

    def __init__(self, server_domain: ServerDomain, *, cap: int) -> None:
        self.server_domain = server_domain
        self.domain = reference.Domain()
        self.ids: list[uuid.UUID] = []
        self.leases: list[Any] = []
        self.settings = Settings(cap)

    def remember(self) -> Any:
        """Return what `recall` needs when a transaction is rolled back."""
        return deepcopy((self.domain, self.settings))

    def recall(self, before: Any) -> None:
        self.domain, self.settings = before

    def do(self, step: Step, using: str = "default") -> None:
        """Do one step in whatever transaction the alias has open."""
        name, *arguments = step
        action: Callable[..., None] = getattr(self, name, None) or getattr(self.settings, name)
        action(*arguments, using=using)

    # Enqueue

    def enqueue(self, new: New, limit: int, again: bool, *, using: str) -> None:
        """Enqueue one run, `again` under an id that was used before."""
        run_id = self.ids[-1] if again and self.ids else uuid.uuid4()
        try:
            found = runs.enqueue(
                add, args=[1], run_id=run_id, retry_limit=limit, using=using, **_arguments(*new)
            )
        except RunExists:
            assert run_id in self.domain.runs
            return
        assert found == run_id
        assert run_id not in self.domain.runs
        self._enqueued(run_id, new, limit)

    def enqueue_many(self, many: Sequence[New], again: bool, *, using: str) -> None:
        new = [runs.NewRun(task=add, run_id=uuid.uuid4(), **_arguments(*each)) for each in many]
        if again and self.ids and new:
            new[-1] = replace(new[-1], run_id=self.ids[-1])
        ids = [each.run_id for each in new]
        try:
            assert runs.enqueue_many(new, using=using) == ids
        except RunExists:
            assert set(ids) & self.domain.runs.keys()
            return
        assert not set(ids) & self.domain.runs.keys()
        for run_id, each in zip(ids, many, strict=True):
            self._enqueued(run_id, each, 3)

    def _enqueued(self, run_id: Any, new: New, limit: int) -> None:
        tenant, delay, queue, priority = new
        if run_id not in self.ids:
            self.ids.append(run_id)
        self.domain.runs[run_id] = reference.Run(tenant, limit, self.domain.now + delay, queue, priority)

    # By holders

    def finish(self, wanted: Sequence[tuple[int, str, int, Any, int]], *, using: str) -> None:
        if not self.leases:
            return
        batch: list[Any] = []
        expected = set()
        random_times = []
        for number, kind, delay, value, wants in wanted:
            lease = self.leases[-1 - number % len(self.leases)]
            is_first = all(lease.run_id != earlier.lease.run_id for earlier in batch)
            consumed = min(wants, len(lease.signals))
            batch.append(outcome(lease, kind, delay, value, consumed))
            if not is_first:
                continue
            at_random = kind in ("backoff", "abandoned")
            said = {"backoff": "retry", "until": "snoozed"}.get(kind, kind)
            waits = PUT_OFF if at_random else delay
            carries = kind in ("yielded", "snoozed", "until", "waiting")
            if self.domain.finish(said, lease, delay=waits, value=value, consumed=consumed if carries else 0):
                expected.add(lease.run_id)
                if at_random and self.domain.runs[lease.run_id].wake is not None:
                    random_times.append((kind, lease))
        begun = time.monotonic()
        assert runs.finish(batch, using=using) == expected
        for kind, lease in random_times:
            low, high = backoff(kind, lease)
            found = self.server_domain.put_off(lease.run_id, PUT_OFF, using)
            assert low - (time.monotonic() - begun) <= found <= high, (kind, found)

    def heartbeat(self, numbers: Sequence[int], *, using: str) -> None:
        chosen = [self.leases[-1 - number % len(self.leases)] for number in numbers if self.leases]
        expected = {lease.run_id for lease in chosen if self.domain.heartbeat(lease)}
        assert runs.heartbeat(chosen, using=using) == expected

    def checkpoint(self, number: int, state: int, *, using: str) -> None:
        if not self.leases:
            return
        lease = self.leases[-1 - number % len(self.leases)]
        is_accepted = self.domain.checkpoint(lease, state)
        try:
            seq = runs.checkpoint(lease, state, using=using)
        except StaleClaim:
            assert not is_accepted
            return
        assert is_accepted
        assert seq == lease.checkpoint_seq + 1
        self.leases.append(lease._replace(checkpoint_seq=seq))

    # By anybody

    def outside(self, name: str, number: int, *, using: str) -> None:
        if not self.ids:
            return
        run_id = self.ids[-1 - number % len(self.ids)]
        payload = [number] if name == "signal" else []
        expected: type[Exception] | None = None
        if run_id not in self.domain.runs:
            expected = RunNotFound
        else:
            try:
                getattr(self.domain, name)(run_id, *payload)
            except reference.NotActive:
                expected = RunNotActive
        try:
            found = getattr(runs, name)(run_id, *payload, using=using)
        except RunNotFound:
            assert expected is RunNotFound
            return
        except RunNotActive:
            assert expected is RunNotActive
            return
        assert expected is None
        assert found.state == self.domain.state(self.domain.runs[run_id])

    # Claims

    def claim(
        self,
        demand: int,
        preference: Any,
        locked: Collection[int] = (),
        scopes: Collection[str] = (),
        *,
        walking: bool = False,
        queues: Sequence[str] | None = None,
        reserve: int = 0,
    ) -> None:
        """Claim, and be granted exactly what the model says; if `walking`, by a walk that is over at once."""
        eye, rows = self.server_domain.eye, self.server_domain.rows()
        # The last step ended with a comparison of the stored domain and the reference.
        told = read_domain(eye, locked, scopes)
        now = self.server_domain.row("SELECT clock_timestamp()")[0]
        cutoff = now - timedelta(seconds=reference.LEASE)
        request = {"demand": demand, "preference": preference, "queues": queues, "reserve": reserve}
        alarms = read_due_alarms(eye, now, cutoff, told.budget)
        call = told.claim(now=now, expired_before=cutoff, nudges=read_nudges(eye), alarms=alarms, **request)
        assert due_work_exists(queues=queues) or not call.outcomes
        found = claim_due(**request, until=(0, 0) if walking else None)
        assert found.earlier == ()
        names = {row.id: row.run_id for row in rows.values()}
        granted = [lease for lease in call.outcomes if not lease.poison]
        poisoned = [names[lease.id] for lease in call.outcomes if lease.poison]
        assert [(lease.run_id, lease.work_class, lease.attempt) for lease in found.leases] == [
            (names[lease.id], lease.work_class, lease.attempt) for lease in granted
        ]
        assert [run.run_id for run in found.poisoned] == poisoned
        denials = Counter(each.disposition for each in call.inspections if each.disposition != "grant")
        assert {reason: number for reason, number in found.call.denials.items() if number} == dict(denials)
        assert (found.call.inspections, found.call.outcomes) == (len(call.inspections), len(call.outcomes))
        assert found.call.after == (call.cursor.laps, call.cursor.position)
        assert found.call.exhausted == (call.disposition == "exhausted")
        epochs = self.server_domain.pairs("SELECT scope_key, admission_epoch FROM tenantfair_partition")
        assert epochs == {scope: tenant.epoch for scope, tenant in told.tenants.items()}
        for lease in found.leases:
            run = self.domain.runs[lease.run_id]
            assert (lease.tenant_id, lease.checkpoint_seq, lease.failures) == (
                run.tenant,
                run.seq,
                run.failures,
            )
            assert (lease.state, lease.signals, lease.abandons) == (run.saved, run.signals, run.abandons)
            self.domain.lease(lease.run_id, lease.claim_token)
        for run_id in poisoned:
            self.domain.poison(run_id)
        self.leases += found.leases


def _arguments(tenant: str | None, delay: int, queue: str, priority: int) -> dict[str, Any]:
    return {
        "tenant_id": runs.TENANTLESS if tenant is None else tenant,
        "run_after": timedelta(seconds=delay),
        "queue_name": queue,
        "priority": priority,
    }
