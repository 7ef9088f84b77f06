"""Coroutine tasks, which can run in every place, and what they show of their surroundings."""

import asyncio
import logging
import os

from django.dispatch import receiver
from opentelemetry import trace

from tenantfair.backend import task_options
from tenantfair.compat import signals, task
from tenantfair.tenants import current_tenant
from tests.long.processes import ledger

IS_SINGLE_USE = os.environ.get("PROCESS_PLACE") == "single use"


def placed(**options):
    return lambda body: task_options(isolated=IS_SINGLE_USE, **options)(task(takes_context=True)(body))


@receiver([signals.task_started, signals.task_finished])
def note_signal(task_result, **_):
    ledger.append({"event": "signal", "run": task_result.id, "status": task_result.status})


@placed()
async def describe(context):
    logging.getLogger("tenantfair.shop").warning("%s has logged", context.run_id)
    with trace.get_tracer("shop").start_as_current_span("inside"):
        return {"tenant": current_tenant(), "is_apart": ledger.is_isolated()}


@placed(retry_on=ConnectionError)
async def fail(context):
    raise LookupError(f"{context.run_id} has no invoice")


@placed()
async def wait(context):
    with ledger.execution(context):
        context.progress(3, 10)
        await asyncio.sleep(90)  # until it is interrupted


@placed(timeout=1, retry_on=ConnectionError)
async def overrun(context):
    await wait.func(context)
