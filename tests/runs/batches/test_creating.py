"""A batch is written whole or not at all, and its members are never all in memory."""

from __future__ import annotations

import gc
from itertools import repeat
from uuid import uuid4

import pytest
from django.db import transaction

from tenantfair import runs
from tenantfair.backend import for_tenant
from tenantfair.exceptions import InvalidPayload, InvalidRun, InvalidTenant, RunExists
from tenantfair.models import Batch, Run
from tenantfair.runs import NewRun
from tenantfair.runs.enqueuing import batches
from tenantfair.runs.new import Columns
from tests.runs.batches.support import batch_of, facts, named, names
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db

TAKEN, TWICE = uuid4(), uuid4()
WRONG_RUNS = {
    "another tenant": (named("x", tenant_id="other"), InvalidRun),
    "a task of another tenant": (NewRun(task=for_tenant(echo, "other")), InvalidRun),
    "no tenant": (named("x", tenant_id=runs.TENANTLESS), InvalidRun),
    "a unique key": (named("x", unique_key="k"), InvalidRun),
    "a bare task": (echo, InvalidRun),
    "no task": (NewRun(task="echo"), InvalidRun),
    "a bad payload": (named(object()), InvalidPayload),
    "a taken id": (named("x", run_id=TAKEN), RunExists),
    "a member's id": (named("x", run_id=TWICE), RunExists),
}


@pytest.fixture(autouse=True)
def _small_chunks(monkeypatch):
    monkeypatch.setattr(batches, "_CHUNK_ROWS", 2)


@pytest.mark.parametrize("wrong", WRONG_RUNS)
@pytest.mark.parametrize("place", ["members", "then", "on_failure", "added"])
def test_one_wrong_run_leaves_nothing_and_the_transaction_usable(wrong, place):
    runs.enqueue(echo, args=["earlier"], tenant_id="acme", run_id=TAKEN)
    earlier = batch_of("open")
    new, error = WRONG_RUNS[wrong]
    members = [named("a", run_id=TWICE), named("b"), named("c")]
    calls = {
        "members": lambda: runs.enqueue_batch([*members, new], tenant_id="acme"),
        "then": lambda: runs.enqueue_batch(members, then=[named("d"), [new]], tenant_id="acme"),
        "on_failure": lambda: runs.enqueue_batch(members, on_failure=new, tenant_id="acme"),
        "added": lambda: runs.enqueue_many([*members, new], batch_id=earlier),
    }

    with pytest.raises(error):
        calls[place]()

    assert (names(), Batch.objects.get().pk) == (["earlier", "open"], earlier)
    assert facts(earlier) == ("open", 0, 1, 0, 0, 0)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"members": named("a")}, InvalidRun),
        ({"members": "a"}, InvalidRun),
        ({"then": named("a")}, InvalidRun),
        ({"then": [[[named("a")]]]}, InvalidRun),
        ({"then": [named("a", run_id=TWICE), named("b", run_id=TWICE)]}, RunExists),
        ({"on_failure": [named("a")]}, InvalidRun),
        ({"allow_failures": "no"}, InvalidRun),
        ({"batch_id": 7}, InvalidRun),
        ({"tenant_id": ""}, InvalidTenant),
        ({"tenant_id": None}, InvalidTenant),
        ({"tenant_id": None, "members": []}, InvalidTenant),
    ],
)
def test_a_wrong_argument_is_a_typed_error(arguments, error):
    with pytest.raises(error):
        runs.enqueue_batch(**{"members": [named("a")], "tenant_id": "acme"} | arguments)

    assert not Run.objects.exists()
    assert not Batch.objects.exists()


def test_the_later_runs_fit_the_payload_limit_together(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "MAX_PAYLOAD_BYTES": 2000}
    large = named("x" * 1000)
    runs.enqueue_batch([large] * 3, then=[large], tenant_id="acme")

    with pytest.raises(InvalidPayload, match="then and on_failure"):
        runs.enqueue_batch([large], then=[large], on_failure=large, tenant_id="acme")


def test_the_later_stages_have_at_most_5000_runs():
    half = [named("a")] * 2500
    runs.enqueue_batch([named("b")], then=[half, half], tenant_id="acme")

    with pytest.raises(InvalidPayload, match="more than 5,000 runs; let a member add"):
        runs.enqueue_batch([named("c")], then=[half, [*half, named("d")]], tenant_id="acme")
    assert names() == ["b"]


def endless(item):
    yield from repeat(item, 5003)
    pytest.fail("it was read far past the limit")


@pytest.mark.parametrize(
    ("then", "problem"),
    [
        (lambda: endless(named("a")), "runs"),
        (lambda: endless([named("a")]), "runs"),
        (lambda: [named("a"), endless(named("a"))], "runs"),
        (lambda: endless([]), "stages"),
    ],
)
@pytest.mark.parametrize("members", [0, 1])
def test_the_later_stages_are_refused_as_soon_as_they_pass_the_limit(then, problem, members):
    with pytest.raises(InvalidPayload, match=f"more than 5,000 {problem}"):
        runs.enqueue_batch([named("b")] * members, then=then(), tenant_id="acme")

    assert names() == []


def test_a_stage_that_is_inserted_at_once_is_not_a_later_one(monkeypatch):
    monkeypatch.setattr("tenantfair.runs.enqueuing.batches.MOST_LATER_RUNS", 2)

    runs.enqueue_batch([], then=[[], [named("a")] * 3, [named("b")] * 2], tenant_id="acme")

    assert names() == ["a"] * 3


def test_no_later_run_is_encoded_once_their_size_has_passed_the_limit(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "MAX_PAYLOAD_BYTES": 2048}
    stage = [*[named("x" * 1000)] * 3, runs.NewRun(task=echo, args=[object()])]

    with pytest.raises(InvalidPayload, match="then and on_failure have more than 2048 bytes"):
        runs.enqueue_batch([named("a")], then=[stage], tenant_id="acme")


def test_an_id_of_another_batch_or_of_a_run_is_refused():
    chosen = uuid4()
    assert batch_of("a", batch_id=str(chosen)) == chosen

    for used in (chosen, runs.enqueue(echo, args=["b"], tenant_id="acme")):
        with pytest.raises(RunExists) as caught:
            batch_of("c", batch_id=used)
        assert caught.value.run_id == used

    assert (names(), facts(chosen)) == (["a", "b"], ("open", 0, 1, 0, 0, 0))


def test_runs_without_a_tenant_take_that_of_the_first():
    batch = runs.enqueue_batch([NewRun(task=for_tenant(echo, 7), args=["a"]), named("b")])
    runs.enqueue_many([named("c")], batch_id=batch)

    assert names(tenant_id="7") == ["a", "b", "c"]


def test_a_project_without_tenants_names_none(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "TENANT_MODE": "none"}

    assert runs.get_batch(runs.enqueue_batch([named("a")], then=[named("b")])).tenant_id is None


@pytest.mark.django_db(transaction=True)
def test_a_generator_that_raises_or_a_rollback_leaves_nothing():
    def members():
        yield from map(named, "abcde")
        raise OSError

    with pytest.raises(OSError):  # noqa: PT011 - the generator's own
        runs.enqueue_batch(members(), tenant_id="acme")
    with transaction.atomic():
        batch_of("a")
        batch_of()
        transaction.set_rollback(True)

    assert not Run.objects.exists()
    assert not Batch.objects.exists()


@pytest.mark.slow
def test_only_a_few_chunks_of_a_generator_are_in_memory(monkeypatch):
    monkeypatch.setattr(batches, "_CHUNK_ROWS", 10)
    kinds = (NewRun, Columns, type(for_tenant(echo, "acme")))
    alive = []

    def count():
        alive.append(sum(type(each) in kinds for each in gc.get_objects()))

    def members():
        count()
        yield from (NewRun(task=for_tenant(echo, "acme")) for _ in range(300))
        count()

    assert runs.get_batch(runs.enqueue_batch(members())).total == 300
    assert alive[1] - alive[0] < 100
