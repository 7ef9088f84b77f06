"""`explain` names the member that keeps a batch open."""

from datetime import timedelta
from io import StringIO
from uuid import uuid4

import pytest
from django.core.management import call_command
from django.db import connection, transaction
from django.db.models.functions import Now
from django.test.utils import CaptureQueriesContext

from tenantfair import policy, runs
from tenantfair.db.plans import index_scans_only
from tenantfair.exceptions import RunBusy
from tenantfair.models import Batch, Run
from tenantfair.runs import NewRun
from tenantfair.testing import drain
from tests.support.admin_pages import most_rows_read
from tests.support.factories import claim, policy_in_force
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

POISONED = {"wake_at": None, "poisoned_at": Now(), "poison_reason": "max_claim_attempts_exceeded"}


@pytest.fixture(autouse=True)
def _in_force():
    policy_in_force(max_active=1)


def batch_of(count, tenant_id="acme"):
    """Return the id of a new batch, and those of its members."""
    batch_id = runs.enqueue_batch([NewRun(task=echo, args=[1])] * count, tenant_id=tenant_id)
    return batch_id, [run.run_id for run in runs.batch_runs(batch_id)]


def change(run_id, **columns):
    Run.objects.filter(run_id=run_id).update(**columns)


def test_a_poisoned_member_comes_first_then_due_sleeping_running_and_waiting_ones():
    batch_id, (running, waiting, sleeping, due, poisoned) = batch_of(5)
    claim(1)
    change(waiting, status="waiting", wake_at=None)
    change(sleeping, wake_at=Now() + timedelta(hours=1))
    change(poisoned, **POISONED)
    order = {
        poisoned: "poisoned",
        due: "at_cap",
        sleeping: "scheduled",
        running: "running",
        waiting: "waiting",
    }

    for ended, (run_id, reason) in enumerate(order.items()):
        found = runs.explain(batch_id)
        assert (found.subject, found.batch_id, found.status) == ("batch", batch_id, "open")
        assert (found.run_id, found.reason, found.unfinished) == (run_id, reason, 5 - ended)
        assert found.sentence.endswith(f"It waits for the run {run_id}. {runs.explain(run_id).sentence}")
        runs.cancel(run_id)

    found = runs.explain(batch_id)
    assert (found.reason, found.status, found.run_id) == ("finished", "failed", None)
    assert found.sentence == "This batch has failed: one of its runs did not complete."
    assert found.advice.endswith("enqueue a new batch instead.")


@pytest.mark.parametrize(
    ("end", "sentence"),
    [(lambda _: drain(), "This batch has completed."), (runs.cancel_batch, "This batch was cancelled.")],
)
def test_a_batch_that_has_ended_says_how(end, sentence):
    batch_id, _ = batch_of(2)
    end(batch_id)
    assert str(runs.explain(batch_id)) == sentence


def test_a_stage_that_the_database_refused_is_named():
    batch = Batch.objects.create(scope_key="acme", finished_at=Now(), stage_error="23505")
    assert str(runs.explain(batch.pk)).endswith(
        "the error 23505. Remove the cause of the error, then retry the batch."
    )


def test_a_batch_is_open_until_the_end_of_its_last_member_is_committed():
    batch_id, (member,) = batch_of(1)
    with transaction.atomic():
        change(member, status="cancelled", wake_at=None, finished_at=Now())
        found = runs.explain(batch_id)
    assert (found.reason, found.status, found.run_id) == ("running", "open", None)


def test_the_cost_does_not_grow_with_the_batch():
    batch_id, members = batch_of(2_000)
    Run.objects.filter(run_id__in=members[:1_000]).update(status="completed", wake_at=None, finished_at=Now())
    change(members[1_500], **POISONED)

    with CaptureQueriesContext(connection) as captured:
        assert runs.explain(batch_id).run_id == members[1_500]

    (search,) = (query["sql"] for query in captured if '"batch_stage"' in query["sql"])
    with index_scans_only("default"):
        assert most_rows_read(search) == 1


def test_the_command_finds_a_batch_on_its_database(east):
    batch_id, (member,) = batch_of(1, "emca")
    policy.pause("emca")
    out = StringIO()

    call_command("tenantfair_explain", str(batch_id), stdout=out)

    _database, sentence, *table = out.getvalue().splitlines()
    assert f"It waits for the run {member}. The tenant is paused. Resume the tenant." in sentence
    assert {f"batch id {batch_id}", "unfinished 1"} <= {" ".join(line.split()) for line in table}


def test_a_frozen_copy_counts_only_if_no_database_has_another(east):
    batch_id, (member,) = batch_of(1, "emca")
    Batch.objects.create(batch_id=batch_id, scope_key="emca", unfinished=7, moving_to=east)
    assert runs.explain(batch_id).run_id == member
    assert runs.explain(batch_id, using="default").unfinished == 7


@pytest.mark.django_db(transaction=True)
def test_the_source_explains_a_batch_until_it_has_arrived(east):
    batch = {"batch_id": uuid4(), "scope_key": "emca", "moving_to": east}
    Batch.objects.create(**batch, unfinished=7)
    Batch.objects.using(east).create(**batch, moving_from="default")

    assert runs.explain(batch["batch_id"]).unfinished == 7
    with pytest.raises(RunBusy):
        runs.explain(batch["batch_id"], using=east)
