"""Metadata reaches a run by every way of making one, lasts, and never passes to another tenant."""

import json
import pickle
import secrets
from dataclasses import dataclass, replace
from uuid import uuid4

import pytest
from asgiref.sync import async_to_sync
from django.db import transaction

from tenantfair import InvalidTask, current_metadata, metadata, runs, task
from tenantfair.backend import for_tenant
from tenantfair.claim import claim_due
from tenantfair.compat import Task, signals
from tenantfair.exceptions import InvalidPayload
from tenantfair.models import PeriodicTask, Run
from tenantfair.runs import NewRun
from tenantfair.signals import runs_cancelled
from tenantfair.tenants import TENANTLESS, tenant
from tenantfair.testing import drain, make_context
from tests.support.db.rows import result
from tests.support.db.threads import in_django_thread
from tests.support.factories import LONG_AGO, policy_in_force, run_in

pytestmark = pytest.mark.django_db

FRENCH = {"language": "fr"}
AWKWARD = {"tab\t": ['\\N\n"é%s', None, {"n": 1.5}]}
LARGEST = {"x": secrets.token_urlsafe(4096)[: 4096 - len('{"x":""}')]}
seen = []


@pytest.fixture(autouse=True)
def _nothing_seen():
    seen.clear()


@task(takes_context=True)
def read(context, *args):
    assert context.metadata == current_metadata()
    seen.append(context.metadata)


@task(takes_context=True)
async def read_async(context):
    read.call(context)


@task(takes_context=True, on_end=read, retry_limit=1)
def spoil_and_fail(context):
    read.call(context)
    context.metadata.clear()
    current_metadata().clear()
    raise ValueError


@task(takes_context=True, unique_key=lambda: "one", debounce=0.001)
def debounced(context):
    read.call(context)


@task
def send(*tenants):
    with metadata(step=2):
        for each in tenants:
            read.using(tenant=each or TENANTLESS).enqueue()


@task
def send_on_commit():
    transaction.on_commit(read.enqueue)


@task
def cancel(run_id):
    runs.cancel(run_id, tenant_id=runs.ALL_TENANTS)


def new(**options):
    return NewRun(task=read, **options)


WAYS = {
    "using": lambda own: read.using(metadata=own).enqueue(),
    "async": lambda own: async_to_sync(read_async.using(metadata=own).aenqueue)(),
    "pickled": lambda own: pickle.loads(pickle.dumps(read.using(metadata=own))).enqueue(),
    "enqueue": lambda own: runs.enqueue(read, metadata=own),
    "unique key": lambda own: runs.enqueue(read, metadata=own, unique_key="key"),
    "serial key": lambda own: runs.enqueue(read, metadata=own, serial_key="key", timeout=60),
    "debounce": lambda own: debounced.using(metadata=own).enqueue(),
    "bulk": lambda own: runs.enqueue_many([NewRun.of(read.using(metadata=own))]),
    "member": lambda own: runs.enqueue_batch([new(metadata=own)]),
    "stage": lambda own: runs.enqueue_batch([NewRun(task=send)], then=[new(metadata=own)]),
    "on_failure": lambda own: runs.enqueue_batch([NewRun.of(cancel, "?")], on_failure=new(metadata=own)),
}


@pytest.mark.parametrize("way", WAYS)
def test_every_way_of_making_a_run_merges_its_own_over_the_blocks(way):
    with tenant("acme"), metadata(request=1, language="de"), metadata(request=2):
        WAYS[way](FRENCH | AWKWARD)

    drain(now="1h")

    assert seen == [{"request": 2} | FRENCH | AWKWARD]
    assert current_metadata() == {}


@pytest.mark.parametrize("key", [None, "key"])
def test_runs_of_one_call_keep_their_own_and_an_empty_one_is_not_stored(key):
    given = [new(metadata=FRENCH, unique_key=key), new(), new(metadata={}), new(metadata=AWKWARD)]
    with tenant("acme"):
        run_ids = runs.enqueue_many(given)

    assert [runs.get(each).metadata for each in run_ids] == [FRENCH, {}, {}, AWKWARD]
    assert Run.objects.filter(metadata__isnull=True).count() == 2


def test_a_call_wins_over_using_which_keeps_what_it_was_given():
    given = {"a": [1], "b": 1, "c": 1}
    copy = read.using(tenant="acme", metadata=given).using(metadata={"b": 2, "c": 2})
    given["a"].clear()

    assert runs.get(runs.enqueue(copy, metadata={"c": 3})).metadata == {"a": [1], "b": 2, "c": 3}
    assert runs.get(runs.enqueue(read, tenant_id="acme")).metadata == {}


@pytest.fixture(params=["stored", "immediate"])
def finish(request, settings):
    if request.param == "stored":
        return lambda: drain(now="1h")
    settings.TASKS = {"default": {"BACKEND": "tenantfair.immediate.ImmediateBackend"}}
    return list


def test_it_lasts_through_retries_and_reaches_on_end_and_receivers(finish):
    def receiver(task_result, **kwargs):
        told.append(current_metadata())

    told = []
    signals.task_finished.connect(receiver)
    try:
        spoil_and_fail.using(tenant="acme", metadata=FRENCH).enqueue()
        finish()
    finally:
        signals.task_finished.disconnect(receiver)

    assert (seen, told) == ([FRENCH] * 3, [FRENCH] * 2)


@pytest.mark.parametrize(
    ("sender", "receiver", "inherits"),
    [
        ("acme", "acme", True),
        (None, None, True),
        ("acme", "b", False),
        ("acme", None, False),
        (None, "b", False),
    ],
)
def test_only_a_run_of_the_same_tenant_inherits_it(finish, sender, receiver, inherits):
    send.using(tenant=sender or TENANTLESS, metadata=FRENCH).enqueue(receiver)

    finish()

    assert seen == [{"step": 2} | (FRENCH if inherits else {})]


@pytest.mark.django_db(transaction=True)
def test_the_receivers_of_another_tenants_run_do_not_see_it():
    def receiver(**kwargs):
        seen.append(current_metadata())
        read.enqueue()

    other = runs.enqueue(read, tenant_id="globex", run_after="1d")
    cancel.using(tenant="acme", metadata=FRENCH).enqueue(str(other))
    runs_cancelled.connect(receiver)
    try:
        drain(raise_errors=True)
    finally:
        runs_cancelled.disconnect(receiver)

    assert seen == [{}, {}]


@pytest.mark.parametrize("is_outer", [False, True])
def test_a_commit_callback_gets_both_the_metadata_and_the_tenant(
    django_capture_on_commit_callbacks, is_outer
):
    blocks = [metadata(**FRENCH), tenant("acme")][:: 1 if is_outer else -1]
    with django_capture_on_commit_callbacks(execute=True), metadata(language="de"), blocks[0], blocks[1]:
        transaction.on_commit(read.enqueue)

    assert list(Run.objects.values_list("tenant_id", "metadata")) == [("acme", FRENCH)]


def test_a_tasks_commit_callback_inherits_it_in_a_test_case_too(django_capture_on_commit_callbacks):
    send_on_commit.using(tenant="acme", metadata=FRENCH).enqueue()
    with django_capture_on_commit_callbacks(execute=True):
        drain(raise_errors=True)

    assert Run.objects.values_list("tenant_id", "metadata").latest("pk") == ("acme", FRENCH)


@pytest.mark.django_db(transaction=True)
def test_it_is_no_part_of_a_key_and_a_follow_up_has_that_of_its_own_enqueue():
    first = runs.enqueue(read, tenant_id="acme", unique_key="key", metadata=FRENCH)
    with transaction.atomic():
        assert runs.enqueue(read, tenant_id="acme", unique_key="key", metadata=AWKWARD) == first
        result(in_django_thread(drain))

    drain()

    assert seen == [FRENCH, AWKWARD]


def test_a_tick_has_none_and_a_drain_passes_on_none():
    PeriodicTask.objects.create(tenant="acme", name="n", task=read.module_path, every=60, open_from=LONG_AGO)
    send.using(tenant="acme").enqueue("acme")

    with metadata(**FRENCH):
        drain(now="0s", raise_errors=True)

    assert seen == [{}, {"step": 2}]


def test_the_largest_reaches_each_run_of_a_claim_and_is_inherited():
    with tenant("acme"), metadata(**LARGEST):
        runs.enqueue_many([new()] * 8 + [NewRun(task=send_on_commit), NewRun(task=spoil_and_fail)])

    drain(now="1h")

    assert seen == [LARGEST] * 11


@pytest.mark.parametrize(
    "bad", [{"x": LARGEST["x"] + "x"}, {"x": "é" * 2048}, {"x": uuid4()}, {"x": "\0"}, {"x": float("nan")}]
)
def test_what_is_too_large_or_no_json_is_refused_everywhere(bad):
    for refused in (
        metadata(**bad).__enter__,
        lambda: read.using(metadata=bad),
        lambda: make_context(read, metadata=bad),
        lambda: runs.enqueue_many([new(tenant_id="acme"), new(tenant_id="acme", metadata=bad)]),
    ):
        with pytest.raises(InvalidPayload, match="metadata"):
            refused()

    assert (Run.objects.count(), current_metadata()) == (0, {})


@pytest.mark.parametrize("bad", ["fr", [], {1: 2}, False])
def test_it_is_an_object_with_names(bad):
    with pytest.raises(InvalidPayload, match="mapping whose keys are strings"):
        runs.enqueue(read, tenant_id="acme", metadata=bad)


def test_the_limit_holds_for_the_merged_whole():
    with metadata(**LARGEST), pytest.raises(InvalidPayload, match="the limit for metadata is 4096"):
        read.using(tenant="acme", metadata=FRENCH).enqueue()


@pytest.mark.parametrize(
    "large",
    [
        lambda: {"x": "x" * 17_000_000},
        lambda: {"x": "é" * 3000},
        # Reading as far as the object would raise another error.
        lambda: {"x": [*range(5000), object()]},
        lambda: {**{str(number): 1 for number in range(5000)}, object(): 1},
    ],
)
def test_it_is_refused_by_its_own_limit_and_read_no_further(large):
    with pytest.raises(InvalidPayload, match="the limit for metadata is 4096"):
        runs.enqueue(read, tenant_id="acme", metadata=large())


def test_a_lower_limit_for_all_payloads_is_named_instead(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "MAX_PAYLOAD_BYTES": 2048}

    with pytest.raises(InvalidPayload, match="MAX_PAYLOAD_BYTES is 2048"):
        runs.enqueue(read, tenant_id="acme", metadata=LARGEST)


def test_anything_else_that_raw_sql_has_stored_counts_as_none():
    run_in("queued", task_path=read.module_path, metadata=[1])

    drain(raise_errors=True)

    assert seen == [{}]


def test_no_repr_shows_it():
    policy_in_force()
    copy = read.using(tenant="acme", metadata={"secret": 1})
    enqueued = copy.enqueue()
    (lease,) = claim_due(1, allow_in_transaction=True).leases

    assert json.loads(lease.metadata) == {"secret": 1}
    assert "secret" not in repr([copy, enqueued, lease, runs.get(enqueued.id)])


def test_a_made_context_has_it():
    assert make_context(read).metadata == {}
    assert make_context(read.using(metadata=FRENCH), metadata={"a": 1}).metadata == FRENCH | {"a": 1}


def test_an_on_end_task_cannot_have_its_own():
    with pytest.raises(InvalidTask, match="cannot have metadata"):
        task(on_end=read.using(metadata=FRENCH))(send_on_commit.func)


def test_a_projects_task_class_keeps_a_keyword_of_that_name():
    @dataclass(frozen=True, kw_only=True)
    class Own(Task):
        metadata: object = None

        def using(self, **changes):
            return replace(self, **changes)

    fields = {name: getattr(read, name) for name in Task.__dataclass_fields__}
    copy = for_tenant(Own(**fields), "acme").using(metadata="theirs")

    assert (copy.metadata, copy.run_metadata) == ("theirs", None)
