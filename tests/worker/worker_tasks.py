"""Tasks for workers that run inside the test's process, where tests reach them by `GATES`."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from asgiref.sync import sync_to_async
from django.db import Error, connection, connections, transaction

from tenantfair import runs
from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.exceptions import WaitRefused
from tenantfair.execution import TaskInterrupted
from tenantfair.models import Run
from tests.support.worker_parts import GATES

_LOCAL = threading.local()


@task
def use_thread_local() -> None:
    _LOCAL.used = True


@task_options(isolated=True)
@task
def apart() -> None:
    return None


@task(takes_context=True)
def report(context: Any, name: str, done: int = 3, message: str = "booking") -> None:
    """Report in a transaction that has locked the run, and keep that open until `NAME`."""
    with transaction.atomic():
        context.checkpoint(name)
        context.progress(done, 10, message=message)
        GATES[f"{name} started"].set()
        GATES.wait(name)


@task(takes_context=True)
async def report_in_coroutine(context: Any, name: str) -> None:
    context.progress(3, 10, message="booking")
    await sync_to_async(GATES.wait)(name)


@task(takes_context=True)
def report_in_thread(context: Any, name: str) -> None:
    threading.Thread(target=context.progress, args=[3, 10], kwargs={"message": "booking"}).start()
    GATES.wait(name)


@task
def wait_in_threads(run_id: str, name: str) -> None:
    """Wait in a pool's job and in a thread, and in that thread again after `NAME`."""

    def attempt(when: str) -> None:
        try:
            runs.wait(run_id, timeout=0)
        except WaitRefused:
            GATES[f"{name} refused {when}"].set()
        else:
            GATES[f"{name} allowed {when}"].set()

    def outlive() -> None:
        attempt("in a thread")
        GATES.wait(name)
        attempt("afterwards")

    with ThreadPoolExecutor() as pool:
        pool.submit(attempt, "in a job")
    threading.Thread(target=outlive).start()
    GATES.wait(f"{name} refused in a thread")


@task
def thread_name() -> str:
    return threading.current_thread().name


@task(takes_context=True)
def meet(context: Any, name: str) -> list[bool]:
    """Say `NAME started`, wait for `NAME`, and tell what the context knows then."""
    GATES[f"{name} started"].set()
    GATES.wait(name)
    return [context.still_owner(), context.should_yield()]


@task(takes_context=True)
def meet_with(context: Any, name: str, payload: str) -> int:
    meet.func(context, name)
    return len(payload)


@task
async def meet_async(name: str) -> int:
    GATES[f"{name} started"].set()
    await sync_to_async(GATES.wait, thread_sensitive=False)(name)
    return await Run.objects.acount()


def _work_for_ever(name: str) -> None:
    GATES[f"{name} started"].set()
    while True:
        time.sleep(0.01)


def _clean_up(context: Any, name: str) -> None:
    lease = context.running.lease
    if Run.objects.filter(claim_token=lease.claim_token).exists():
        GATES[f"{name} cleaned up as owner"].set()


@task(takes_context=True)
def endless(context: Any, name: str) -> None:
    try:
        _work_for_ever(name)
    finally:
        _clean_up(context, name)


@task(takes_context=True)
async def endless_async(context: Any, name: str) -> None:
    try:
        GATES[f"{name} started"].set()
        await asyncio.Event().wait()
    finally:
        await sync_to_async(_clean_up)(context, name)


@task
def echo(name: str) -> str:
    return name


@task
def return_when_interrupted(name: str) -> None:
    with suppress(TaskInterrupted):
        _work_for_ever(name)


@task
def blocked(name: str) -> None:
    try:
        GATES[f"{name} started"].set()
        GATES.wait(name)
        GATES[f"{name} went on"].set()
    finally:
        GATES[f"{name} left"].set()


@task
def session() -> list[Any]:
    """Return who the task is to the server, in which isolation, and the server process."""
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT current_setting('application_name'), current_setting('transaction_isolation'),"
            " pg_backend_pid()"
        )
        return list(cursor.fetchone())


@task
def leave_transaction_open() -> int:
    """Insert inside a block that is never left."""
    transaction.atomic().__enter__()
    Run.objects.create(
        tenant_id="left open", task_path="never", status="completed", finished_at="2020-01-01T00:00Z"
    )
    return os.getpid()


@task
def kill_own_session() -> None:
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_terminate_backend(pg_backend_pid())")


@task
def execute_sql(statements: list[str], gate: str | None = None, using: str = "default") -> None:
    """Run `statements`; with a gate, connect first and wait at it. Each start is counted in `STARTS`."""
    STARTS.append(statements)
    if gate is not None:
        connections[using].ensure_connection()
        GATES[f"{gate} started"].set()
        GATES.wait(gate)
    try:
        with connections[using].cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
    except Error as error:
        raise ExceptionGroup("as a library would wrap it", [error]) from None


STARTS: list[list[str]] = []
