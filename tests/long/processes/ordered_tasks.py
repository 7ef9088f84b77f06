"""Tasks that call a receiver on loopback, and exports that need several time limits."""

import asyncio
import time
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

from tenantfair import task


@task(takes_context=True, retry_backoff=0)
def deliver(context, port, key, number):
    with closing(HTTPConnection("127.0.0.1", port)) as connection:
        connection.request("GET", f"/{context.tenant_id}/{key}/{number}/{context.run_id}")
        if connection.getresponse().status != 204:
            raise ConnectionError


@task
def stubborn(folder):
    Path(folder, "started").touch()
    while not Path(folder, "release").exists():
        with suppress(BaseException):
            time.sleep(0.05)  # polls the gate, as a task that ignores its cancel


@task(takes_context=True, timeout=2, retry_limit=0)
def export(context, pages):
    for page in range(context.state or 0, pages):
        if context.should_yield():
            context.checkpoint(page)
            context.yield_()
        time.sleep(0.45)  # the work of one page
        context.progress(page + 1, pages)


@task(takes_context=True, timeout=2, retry_limit=0)
async def export_async(context, pages):
    for page in range(context.state or 0, pages):
        if context.should_yield():
            context.yield_(state=page)
        await asyncio.sleep(0.45)  # the work of one page
        context.progress(page + 1, pages)
