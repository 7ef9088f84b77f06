"""`manage.py tenantfair_explain`."""

import json
from datetime import timedelta
from io import StringIO
from uuid import UUID, uuid4

import pytest
from django.core.management import CommandError, call_command
from django.db.models.functions import Now

from tenantfair import policy, runs
from tenantfair.models import Partition
from tenantfair.monitoring import loads
from tests.support.factories import policy_in_force, run_in
from tests.support.monitoring.figures import ago
from tests.support.monitoring.worker_rows import report_worker
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)


def explain(*arguments):
    out, err = StringIO(), StringIO()
    call_command("tenantfair_explain", *arguments, stdout=out, stderr=err)
    return out.getvalue(), err.getvalue()


@pytest.fixture
def held():
    policy_in_force(max_active=1)
    run_in("claimed", tenant_id="acme", claimed_at=Now())
    return run_in("queued", tenant_id="acme")


def test_the_sentence_comes_first_and_then_the_numbers(held):
    report_worker()
    sentence, _, *table = explain(str(held.run_id))[0].splitlines()
    assert sentence.startswith("The tenant is at its cap: 1 of 1 running. Raise the tenant's cap")
    assert {"reason at_cap", "limited by tenant", "cap 1"} <= {" ".join(line.split()) for line in table}


def test_a_missing_worker_is_named_before_the_cap(held):
    sentence = explain(str(held.run_id))[0].splitlines()[0]
    assert sentence.startswith('No worker serves the queue "default". Start a worker')
    assert sentence.endswith("Raise the tenant's cap, or wait for its runs to end.")


@pytest.mark.parametrize("owner", ["acme", "holding"])
def test_a_tenant_whose_token_has_just_come_is_still_rate_limited(owner, monkeypatch):
    monkeypatch.setattr(loads, "_BETWEEN_RUNS", timedelta(hours=1))
    policy_in_force()
    report_worker(seen_at=ago(-3600))
    policy.configure("acme", parent="holding")
    policy.configure(owner, rate="1/m")
    Partition.objects.filter(pk=owner).update(bucket_empty_at=ago(61))
    run_in("queued")
    assert runs.explain_tenant("acme").reason == "awaiting_turn"

    found = json.loads(explain("--tenant", "acme", "--format", "json")[0])

    assert (found["reason"], found["limited_by"]) == (
        "rate_limited",
        "tenant" if owner == "acme" else "parent",
    )


def test_json_has_the_fields_and_the_words(held):
    found = json.loads(explain("--tenant", "acme", "--format", "json")[0])
    assert (found["reason"], found["run_id"], found["running"]) == ("at_cap", str(held.run_id), 1)
    assert found["due_at"].startswith("20")
    assert found["advice"].startswith("Raise")


def test_the_tenantless_scope_and_a_mistyped_tenant(held):
    run_in("waiting", tenant_id=None)
    assert "waits for a signal" in explain("--tenantless")[0]
    out, err = explain("--tenant", "Acme")
    assert "no unfinished runs" in out
    assert 'Did you mean "acme"?' in err


@pytest.mark.parametrize(
    ("arguments", "code", "words"),
    [
        ([], 2, "exactly one"),
        ([str(uuid4()), "--tenantless"], 2, "exactly one"),
        (["acme"], 2, "use --tenant"),
        (["--tenant", ""], 2, "not empty"),
        (["00000000-0000-0000-0000-000000000001"], 1, "no run has the id"),
    ],
    ids=["nothing", "both", "not an id", "empty tenant", "unknown run"],
)
def test_what_cannot_be_explained_is_refused(arguments, code, words):
    with pytest.raises(CommandError, match=words) as caught:
        explain(*arguments)
    assert caught.value.returncode == code


def test_a_run_and_a_tenant_are_found_on_their_own_database(east):
    run_id = str(runs.enqueue(echo, tenant_id="emca"))
    assert run_id in explain(run_id)[0]
    assert run_id in explain("--tenant", "emca")[0]


def test_it_takes_the_digits_that_the_admin_shows(held):
    done = run_in("completed", run_id=UUID(int=0xABCDEF12))
    batch = runs.enqueue_batch([runs.NewRun(task=echo, args=[1])], tenant_id="acme")

    assert str(held.run_id) in explain(f"…{held.run_id.hex[-8:]}")[0]
    assert str(done.run_id) in explain("ABCDEF12")[0]
    assert str(batch) in explain(batch.hex[-8:])[0]
    with pytest.raises(CommandError, match="ends in 00000001, nor a batch") as missing:
        explain("00000001")
    run_in("queued", run_id=UUID(int=0x1ABCDEF12))
    with pytest.raises(CommandError, match="several ids end in abcdef12") as ambiguous:
        explain("abcdef12")
    assert (missing.value.returncode, ambiguous.value.returncode) == (1, 2)


def test_the_digits_find_a_run_on_any_database(east):
    run_id = runs.enqueue(echo, args=[1], tenant_id="emca")

    assert f"database {east}" in explain(run_id.hex[-8:])[0]
