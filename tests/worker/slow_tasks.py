"""Tasks that outlast their time limit in the test's own process. Each ends by itself in the end."""

import asyncio
import time

from django.db import connection, transaction

from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.execution import TaskInterrupted
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import GATES, until

limited = task_options(timeout=0.05, retry_limit=0)


@limited
@task
async def coroutine(seen):
    try:
        await asyncio.sleep(LONGEST_WAIT_SECONDS)
    except asyncio.CancelledError:
        GATES[seen].set()
        raise


@limited
@task(takes_context=True)
def cooperative(context, seen):
    until(context.should_yield, "the task is asked to stop")
    GATES[seen].set()
    context.yield_()


@limited
@task
def swallows_errors(seen):
    end = time.monotonic() + LONGEST_WAIT_SECONDS
    try:
        while time.monotonic() < end:
            try:
                while time.monotonic() < end:
                    time.sleep(0.001)
            except Exception:
                continue
    except TaskInterrupted:
        GATES[seen].set()
    return "too late"


@limited
@task
def query(seen):
    try:
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("SELECT pg_sleep(%s)", [LONGEST_WAIT_SECONDS])
    finally:
        GATES[seen].set()


@limited
@task
def cleans_up_with_a_query(seen):
    with connection.cursor() as cursor:
        try:
            end = time.monotonic() + LONGEST_WAIT_SECONDS
            while time.monotonic() < end:
                time.sleep(0.001)
        finally:
            cursor.execute("SELECT pg_sleep(0.5)")
            GATES[seen].set()


@limited
@task
def blocked_with_a_lock(gate):
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SELECT pg_advisory_xact_lock(1)")
        GATES.wait(gate)


@task
def blocked(gate):
    GATES[f"{gate} reached"].set()
    try:
        GATES.wait(gate)
    finally:
        GATES[f"{gate} left"].set()


@limited
@task(takes_context=True)
def blocked_with_its_row_locked(context, gate):
    with transaction.atomic():
        context.checkpoint("uncommitted")
        GATES.wait(gate)


@task
def nap(seconds, fails=False):
    time.sleep(seconds)
    if fails:
        raise ValueError


@task_options(timeout=3600)
@task
def patient_nap(seconds, fails=False):
    time.sleep(seconds)
    if fails:
        raise ValueError
