"""Tasks for the shared event loop. Each ends by itself in the end."""

import asyncio
import socket
import sys
import threading
import time
from contextlib import closing, contextmanager, suppress

from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.utils import translation

from tenantfair.backend import TenantFairBackend, task_options
from tenantfair.compat import task
from tenantfair.exceptions import BacklogFull
from tenantfair.models import Run
from tenantfair.tenants import current_tenant
from tenantfair.worker.loop.shared import current_guest
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import GATES

# What the tasks tell the test, and what they keep from run to run. Both are emptied after each test.
SEEN = []
KEPT = {}
# The last attempt that has reached each gate.
GUESTS = {}
LOCAL = threading.local()
HOUR = 3600

once = task_options(retry_limit=0)
# Only `expire()` ends this limit, so a task gets as far as its test needs on any machine.
limited = task_options(timeout=HOUR, retry_limit=0)


class Wrapping(TenantFairBackend):
    @contextmanager
    def attempt_context(self, tenant_id):
        LOCAL.value = [tenant_id, Run.objects.count()]
        yield

    def call_task(self, task, args, kwargs):
        return ["wrapped", super().call_task(task, args, kwargs)]


def reach(gate):
    GUESTS[gate] = current_guest.get()
    GATES[f"{gate} reached"].set()


def expire(gate, after=0.0):
    """Move the time limit of the attempt that has reached `gate`."""
    GATES.wait(f"{gate} reached")
    control = GUESTS[gate].held.monitor.control
    # A reading of its clock is too early if the machine stalls in the middle of it.
    control.deadline = max(control.now() for _ in range(3)) + after


async def until(condition):
    end = time.monotonic() + LONGEST_WAIT_SECONDS
    while not condition():
        assert time.monotonic() < end
        await asyncio.sleep(0.005)


async def at_gate(gate):
    reach(gate)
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


@limited
@task
async def wait(gate):
    SEEN.append("loop")
    try:
        await at_gate(gate)
    except asyncio.CancelledError:
        GATES[f"{gate} cancelled"].set()
        raise
    GATES[f"{gate} passed"].set()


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
    """Use a client that the first run has connected, with a tree of tasks of its own."""
    if not KEPT:
        KEPT["questions"], KEPT["answers"] = asyncio.Queue(), asyncio.Queue()
        KEPT["reader"] = asyncio.create_task(_serve())
    assert text
    KEPT["questions"].put_nowait(text)
    return await asyncio.wait_for(KEPT["answers"].get(), LONGEST_WAIT_SECONDS)


async def _serve():
    async with asyncio.TaskGroup() as group:
        group.create_task(_serve_more())


async def _serve_more():
    await asyncio.gather(_answer(), asyncio.sleep(HOUR))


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


@limited
@task
async def long_query(gate):
    reach(gate)
    await sync_to_async(value_of)(f"SELECT pg_sleep({2 * LONGEST_WAIT_SECONDS}), '{gate}'")


@task
async def read_locals():
    return [await sync_to_async(lambda: getattr(LOCAL, "value", None))(), translation.get_language()]


@once
@task
async def forget():
    """Fail while a task of its own is under way, which then leaves a job."""

    async def forgotten():
        await asyncio.sleep(0.05)  # the work of the task
        SEEN.append("task")
        asyncio.get_running_loop().run_in_executor(None, job)

    def job():
        time.sleep(0.05)  # the work of the job; nothing waits for it to order threads
        SEEN.append("job")

    await asyncio.gather(forgotten(), asyncio.to_thread(int, "no number"))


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
    _hold(gate)


def _hold(gate):
    with suppress(RuntimeError):  # in a thread of its own
        KEPT["blocked"] = asyncio.get_running_loop()
    reach(gate)
    GATES.wait(gate)


@limited
@task
async def block(gate, *others):
    await _block(gate, others)


@task
async def block_in_transport(gate):
    class Blocking(asyncio.Protocol):
        def data_received(self, data):
            _hold(gate)

    ours, theirs = socket.socketpair()
    with theirs:
        transport, _ = await asyncio.get_running_loop().create_connection(Blocking, sock=ours)
        with closing(transport):
            theirs.send(b"x")
            await until(GATES[gate].is_set)


@task
async def leave_blocking_client(gate, other):
    KEPT["client"] = asyncio.create_task(_block(gate, [other]))


@task
async def wait_in_thread(gate, how):
    await (sync_to_async(_hold)(gate) if how == "sync_to_async" else asyncio.to_thread(_hold, gate))


@limited
@task
async def ignore_cancellation(gate):
    while not GATES[gate].is_set():
        try:
            await at_gate(gate)
        except asyncio.CancelledError:
            continue


@once
@task
async def fill_the_backlog(gate):
    """Enqueue up to the quota, wait at the gate, and enqueue once more."""
    later = echo.using(run_after="1d")
    with suppress(BacklogFull):
        for _ in range(10):
            await later.aenqueue("")
    await at_gate(gate)
    await later.aenqueue("")
