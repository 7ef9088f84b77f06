"""Tasks for the shared event loop. Each ends by itself in the end."""

import asyncio
import sys
import threading
import time

from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.utils import translation

from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.models import Run
from tenantfair.tenants import current_tenant
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import GATES

# What the tasks tell the test, and what they keep from run to run. Both are emptied after each test.
SEEN = []
KEPT = {}
LOCAL = threading.local()
HOUR = 3600

once = task_options(retry_limit=0)


async def until(condition):
    end = time.monotonic() + LONGEST_WAIT_SECONDS
    while not condition():
        assert time.monotonic() < end
        await asyncio.sleep(0.005)


async def at_gate(gate):
    GATES[f"{gate} reached"].set()
    await until(GATES[gate].is_set)


def value_of(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


@task
def in_thread(gate=None):
    SEEN.append("thread")
    if gate:
        GATES.wait(gate)
    return threading.current_thread().name


@task
async def where():
    return threading.current_thread().name


@once
@task
async def meet(count, language):
    """Wait until `count` runs are on the loop, and return what this one sees then."""
    translation.activate(language)
    SEEN.append(current_tenant())
    await until(lambda: len(SEEN) >= count)
    await until(lambda: all(thread.name != "tenantfair-sync" for thread in threading.enumerate()))
    threads = sum(thread.name.startswith("tenantfair-task") for thread in threading.enumerate())
    return [current_tenant(), translation.get_language(), threads]


@once
@task
async def wait(gate):
    SEEN.append("loop")
    try:
        await at_gate(gate)
    except asyncio.CancelledError:
        GATES[f"{gate} cancelled"].set()
        raise
    GATES[f"{gate} passed"].set()


@task_options(timeout=2, retry_limit=0)
@task
async def wait_within_limit(gate):
    await at_gate(gate)


@once
@task
async def wait_within_own_limit(gate):
    async with asyncio.timeout(None) as KEPT["limit"]:
        if not GATES[gate].is_set():
            await at_gate(gate)
            await asyncio.sleep(HOUR)


@once
@task
async def echo(text):
    """Use a client that the first run has connected, with a reader task of its own."""
    if not KEPT:
        KEPT["questions"], KEPT["answers"] = asyncio.Queue(), asyncio.Queue()
        KEPT["reader"] = asyncio.create_task(_answer())
    KEPT["questions"].put_nowait(text)
    return await asyncio.wait_for(KEPT["answers"].get(), LONGEST_WAIT_SECONDS)


async def _answer():
    while True:
        KEPT["answers"].put_nowait((await KEPT["questions"].get()).upper())


@once
@task
async def misbehave(how, gate):
    await until(GATES[f"{gate} reached"].is_set)
    loop = asyncio.get_running_loop()
    if how == "stop":
        loop.stop()
    elif how == "exit in a callback":
        loop.call_soon(sys.exit)
    else:
        raise {"exit": SystemExit, "interrupt": KeyboardInterrupt, "cancel": asyncio.CancelledError}[how]
    await asyncio.sleep(0.01)


@task(takes_context=True)
async def in_steps(context):
    if context.state is None:
        await context.acheckpoint("saved")
        raise KeyError
    if context.state == "saved":
        context.yield_(state="yielded")
    await where.aenqueue()
    return context.state


in_steps = task_options(retry_backoff=0)(in_steps)


@task(takes_context=True)
async def until_drain(context, gate):
    GATES[gate].set()
    await until(context.should_yield)
    context.yield_(state="drained")


@once
@task
async def query(name):
    """Return what the session had before, and what it has one `await` after a SET."""
    read = sync_to_async(lambda: value_of("SELECT nullif(current_setting('app.name', true), '')"))
    before = await read()
    await sync_to_async(value_of)(f"SELECT set_config('app.name', '{name}', false)")
    await Run.objects.acount()
    SEEN.append(await sync_to_async(lambda: connection.connection)())
    return [before, await read()]


@once
@task
async def leave_transaction():
    await sync_to_async(transaction.atomic().__enter__)()


@task_options(timeout=1, retry_limit=0)
@task
async def long_query():
    await sync_to_async(value_of)(f"SELECT pg_sleep({LONGEST_WAIT_SECONDS})")


@task
async def read_locals():
    return [await sync_to_async(lambda: getattr(LOCAL, "value", None))(), translation.get_language()]


@task
async def forget():
    async def forgotten():
        try:
            await asyncio.sleep(HOUR)
        finally:
            await asyncio.sleep(0.01)
            SEEN.append("task")

    def job():
        GATES.wait(f"{id(loop)} ending")
        time.sleep(0.05)  # the work of the job; nothing waits for it to order threads
        SEEN.append("job")

    loop = asyncio.get_running_loop()
    asyncio.create_task(forgotten()).add_done_callback(lambda _: GATES[f"{id(loop)} ending"].set())
    loop.run_in_executor(None, job)
    process = await asyncio.create_subprocess_exec("sleep", str(LONGEST_WAIT_SECONDS))
    return process.pid


@once
@task
async def fill_executor(gate):
    await asyncio.gather(*(asyncio.to_thread(GATES.wait, gate) for _ in range(40)))


@task
async def open_from_executor(gate):
    await asyncio.to_thread(GATES[gate].set)


async def _block(gate, others):
    for other in others:
        await until(GATES[f"{other} reached"].is_set)
    if "limit" in KEPT:
        KEPT["limit"].reschedule(0)
    GATES[f"{gate} reached"].set()
    GATES.wait(gate)


@once
@task
async def block(gate, *others):
    await _block(gate, others)


@task_options(timeout=2, retry_limit=0)
@task
async def block_past_limit(gate, *others):
    await _block(gate, others)


@task_options(timeout=0.05, retry_limit=0)
@task
async def ignore_cancellation(gate):
    while not GATES[gate].is_set():
        try:
            await at_gate(gate)
        except asyncio.CancelledError:
            continue
