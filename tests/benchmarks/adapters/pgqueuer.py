"""pgqueuer on asyncpg and uvloop, with a coroutine as the task."""

import asyncio
import time

import asyncpg
import uvloop
from pgqueuer import PgQueuer
from pgqueuer.db import AsyncpgDriver
from pgqueuer.queries import Queries

from tests.benchmarks.adapters import URL, nap, record


async def _connect():
    return AsyncpgDriver(await asyncpg.connect(URL))


_run = asyncio.Runner(loop_factory=uvloop.new_event_loop).run
_driver = _run(_connect())
_queries = Queries(_driver)


def install():
    _run(_queries.install())


def enqueue_backlog(runs):
    _run(_queries.enqueue(["noop"] * runs, [b"0"] * runs, [0] * runs))


def enqueue_naps(runs):
    _run(_queries.enqueue(["napping"] * runs, [b"0"] * runs, [0] * runs))


def enqueue_one():
    _run(_queries.enqueue("noop", str(time.time()).encode()))


def work(slots):
    async def serve():
        queuer = PgQueuer(_driver)

        @queuer.entrypoint("noop")
        async def noop(job):
            record(job.payload.decode())

        @queuer.entrypoint("napping")
        async def napping(job):
            await nap()

        # Half of the slots is the largest batch that pgqueuer allows.
        await queuer.run(batch_size=min(slots // 2, 100), max_concurrent_tasks=slots)

    _run(serve())
