"""A task's tenant function decides after `using()` and a block, and before the request or the sender."""

import pickle

import pytest
from asgiref.sync import async_to_sync
from django.contrib.auth.models import User

from tenantfair import runs, task
from tenantfair.compat import InvalidTask
from tenantfair.exceptions import InvalidRun, InvalidTenant
from tenantfair.models import Run
from tenantfair.runs import NewRun
from tenantfair.tenants import tenant, tenant_from

pytestmark = pytest.mark.django_db


@task(tenant=lambda user_id: User.objects.get(pk=user_id).last_name or None, takes_context=True)
def welcome(context, user_id): ...


WAYS = {
    "enqueue": welcome.enqueue,
    "by keyword": lambda pk: welcome.enqueue(user_id=pk),
    "aenqueue": async_to_sync(welcome.aenqueue),
    "a copy": lambda pk: pickle.loads(pickle.dumps(welcome.using(priority=1))).enqueue(pk),
    "runs": lambda pk: runs.enqueue(welcome, args=[pk]),
    "bulk": lambda pk: runs.enqueue_many([NewRun.of(welcome, pk)]),
    "batch": lambda pk: runs.enqueue_batch([NewRun.of(welcome, pk)]),
}
every_way = pytest.mark.parametrize("send", WAYS.values(), ids=WAYS)


def user_of(account):
    return User.objects.create(username=f"user of {account}", last_name=account).pk


def tenants():
    return list(Run.objects.order_by("pk").values_list("tenant_id", flat=True))


@every_way
def test_it_wins_over_the_request_unless_it_answers_none(send):
    with tenant_from(lambda: "request"):
        send(user_of("acme"))
        send(user_of(""))

    assert tenants() == ["acme", "request"]


@every_way
def test_a_block_wins_without_asking_it(send):
    with tenant("block"):
        send(0)

    assert tenants() == ["block"]


def test_a_named_tenant_wins_without_asking_it():
    welcome.using(tenant="named").enqueue(0)
    runs.enqueue(welcome, args=[0], tenant_id="named")

    assert tenants() == ["named", "named"]


def test_if_it_raises_nothing_is_enqueued():
    with pytest.raises(User.DoesNotExist):
        runs.enqueue_many([NewRun.of(welcome, user_of("acme")), NewRun.of(welcome, 0)])

    assert tenants() == []


def test_a_batch_refuses_another_tenants_run():
    with pytest.raises(InvalidRun, match="one tenant"):
        runs.enqueue_batch([NewRun.of(welcome, user_of("acme")), NewRun.of(welcome, user_of("globex"))])

    assert tenants() == []


@task(tenant=lambda answer: answer)
def echoed(answer): ...


@pytest.mark.parametrize("answer", ["", [1], True])
def test_an_answer_that_is_no_id_never_falls_back(answer):
    with tenant_from(lambda: "request"):
        with pytest.raises(InvalidTask):
            echoed.enqueue(answer)
        with pytest.raises(InvalidTenant):
            runs.enqueue(echoed, args=[answer])


def test_a_coroutine_function_is_refused():
    async def find(answer): ...

    with pytest.raises(InvalidTask, match="synchronous"):
        task(tenant=find)(echoed.func)


@every_way
def test_a_block_can_ask_for_no_tenant(send):
    with tenant("outer"), tenant(runs.TENANTLESS):
        send(0)

    assert tenants() == [None]
