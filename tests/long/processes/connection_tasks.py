"""Tasks that keep a connection until a file appears."""

import asyncio
from pathlib import Path

from tenantfair.backend import task_options
from tenantfair.compat import task
from tenantfair.models import Run
from tests.long.processes.stage import until


@task
async def query_and_await(folder):
    await Run.objects.aexists()
    with Path(folder, "queried").open("a") as marks:
        marks.write(".")
    async with asyncio.timeout(120):
        while not Path(folder, "open").exists():
            await asyncio.sleep(0.5)


@task
def query_and_wait(folder):
    Run.objects.exists()
    until(Path(folder, "open").exists, "the test lets it end")


@task
def query():
    Run.objects.exists()


@task
async def query_on_loop():
    await Run.objects.aexists()


@task_options(isolated=True)
@task
def query_apart():
    Run.objects.exists()
