"""After any sequence of operations, the runs that can start are those that a model of serial keys names."""

from datetime import timedelta

import hypothesis
import pytest
from django.db import transaction
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from tenantfair import runs
from tenantfair.claim import claim_due, handovers
from tenantfair.db import Database
from tenantfair.models import Run
from tests.support.factories import policy_in_force
from tests.support.tasks import echo

DATABASE = Database("default")
ERROR = {"exception_class_path": "builtins.ValueError", "traceback": "no"}
OUTCOMES = {
    "completed": lambda lease: runs.Completed(lease, None),
    "failed": lambda lease: runs.Failed(lease, ERROR),
    "retry": lambda lease: runs.Retry(lease, ERROR, timedelta(0)),
    "yielded": runs.Yielded,
}
KEYS = st.sampled_from([("acme", "x"), ("acme", "x"), ("acme", "y"), ("globex", "x")])
CHOICES = st.integers(0, 99)


class Keys(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        # The key of each run, in the order of the enqueues.
        self.keys = {}
        self.ends, self.holders, self.executing = {}, {}, {}

    def teardown(self):
        Run.objects.all().delete()
        DATABASE.raw("DELETE FROM tenantfair_handover")

    def unfinished(self):
        return [run_id for run_id in self.keys if run_id not in self.ends]

    @rule(keys=st.lists(KEYS, min_size=1, max_size=3), priority=st.integers(-1, 1), commits=st.booleans())
    def enqueue(self, keys, priority, commits):
        options = {"task": echo, "priority": priority, "retry_limit": 999}
        with transaction.atomic():
            ids = runs.enqueue_many(
                runs.NewRun(tenant_id=tenant, serial_key=key, **options) for tenant, key in keys
            )
            transaction.set_rollback(not commits)
        if commits:
            self.keys.update(zip(ids, keys, strict=True))

    @rule()
    def claim(self):
        leases = {lease.run_id: lease for lease in claim_due(10).leases}
        assert leases.keys() == set(self.holders.values()) - self.executing.keys()
        self.executing |= leases

    @precondition(lambda self: self.executing)
    @rule(choice=CHOICES, outcome=st.sampled_from(list(OUTCOMES)))
    def finish(self, choice, outcome):
        lease = self.executing.pop(pick([each for each in self.keys if each in self.executing], choice))
        runs.finish([OUTCOMES[outcome](lease)])
        if outcome in ("completed", "failed"):
            self.ends.setdefault(lease.run_id, outcome)

    @precondition(unfinished)
    @rule(choice=CHOICES, deletes=st.booleans())
    def cancel(self, choice, deletes):
        run_id = pick(self.unfinished(), choice)
        Run.objects.filter(run_id=run_id).delete() if deletes else runs.cancel(run_id)
        self.ends[run_id] = "cancelled"

    @precondition(unfinished)
    @rule(choice=CHOICES)
    def wake(self, choice):
        runs.signal(run_id := pick(self.unfinished(), choice), None)
        if run_id not in self.executing:
            runs.interrupt(run_id)

    @precondition(lambda self: "failed" in self.ends.values())
    @rule()
    def retry(self):
        runs.retry_many(tenant_id=runs.ALL_TENANTS, state="failed")
        self.ends = {run_id: end for run_id, end in self.ends.items() if end != "failed"}

    @invariant()
    def a_free_key_goes_to_its_oldest_run(self):
        list(handovers.pass_on_in_batches(DATABASE))
        self.holders = {
            key: run for key, run in self.holders.items() if run in self.executing or run not in self.ends
        }
        for run_id in self.unfinished():
            self.holders.setdefault(self.keys[run_id], run_id)
        stored = Run.objects.filter(status="running").values_list("run_id", flat=True)
        assert set(stored) == set(self.holders.values()) - self.ends.keys()


def pick(items, choice):
    return items[choice % len(items)]


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("examples", [8, pytest.param(60, marks=pytest.mark.slow)])
def test_the_holders_are_those_of_the_model(examples):
    policy_in_force(lease_seconds=3600)
    chosen = hypothesis.settings(
        max_examples=examples,
        derandomize=True,
        deadline=None,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    run_state_machine_as_test(Keys, settings=chosen)
