"""Input for the type checkers, which must report exactly the lines that are marked. It is never run."""

from datetime import timedelta
from typing import assert_type
from uuid import UUID

from tenantfair import RunContext, runs, task
from tenantfair.backend import TenantTask, for_tenant, task_options
from tenantfair.runs import NewRun
from tenantfair.tenants import current_tenant


@task
def book(number: int) -> str:
    return str(number)


@task
async def fetch(url: str) -> int:
    return len(url)


@task(retry_limit=5, timeout="1m", queue_name="mail")
async def send(address: str) -> bool:
    return bool(address)


@task(takes_context=True, retry_on=OSError)
def export(context: RunContext, rows: int) -> int:
    assert_type(context.batch_id, UUID | None)
    context.progress(1, rows)
    context.progress("half")  # rejected
    return rows


@task(takes_context=True)
async def stream(context: RunContext, rows: int) -> int:
    await context.acheckpoint(rows)
    return rows


def without_context(rows: int) -> None: ...


async def right(any_task: TenantTask) -> None:
    assert_type(book.using(tenant="acme", run_after="1h").enqueue(1).return_value, str)
    assert_type((await fetch.using(run_after=timedelta(1)).aenqueue("url")).return_value, int)
    assert_type(send.using(tenant=runs.TENANTLESS).enqueue("ada").return_value, bool)
    assert_type(export.using(tenant=7).enqueue(rows=1).return_value, int)
    assert_type(stream.enqueue(1).return_value, int)
    assert_type(for_tenant(task_options(timeout=1)(book), "acme").enqueue(1).return_value, str)
    once = book.using(tenant="acme", timeout="1m", retry_limit=0, expires=60, unique_key=7)
    assert_type(once.enqueue(1).return_value, str)
    runs.cancel_many(tenant_id=current_tenant())
    runs.enqueue_batch([NewRun.of(export, 1), NewRun.of(any_task, 1, 2)])


def wrong() -> None:
    book.enqueue("1")  # rejected
    book.using(tenant="acme").enqueue()  # rejected
    book.using(tenant=1.5)  # rejected
    book.using(tenat="acme")  # rejected
    book.using(serial_key=str)  # rejected
    book.delay(1)  # rejected
    fetch.enqueue(1)  # rejected
    send.enqueue(to="ada")  # rejected
    export.using(tenant="acme").enqueue("1")  # rejected
    export.call(1)  # rejected
    stream.enqueue(1, 2)  # rejected
    NewRun.of(book, [1])  # rejected
    task(retry_limit="5")  # rejected
    task(takes_context=True)(without_context)  # rejected
