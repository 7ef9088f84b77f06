"""pgqueuer on asyncpg and uvloop, with a coroutine as the task."""

import asyncio
import time

import asyncpg
import uvloop
from pgqueuer import PgQueuer
from pgqueuer.db import AsyncpgDriver
from pgqueuer.queries import Queries

from tests.benchmarks.adapters import REMEDY, URL, nap, record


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
    _run(_queries.enqueue(["napping"] * runs, [b"0.1"] * runs, [0] * runs))


def enqueue_one():
    _run(_queries.enqueue("noop", str(time.time()).encode()))


def enqueue_flood(tenant, lengths):
    payloads = [str(seconds).encode() for seconds in lengths]
    _run(_queries.enqueue(["napping"] * len(lengths), payloads, [0] * len(lengths)))


def enqueue_quiet(tenant):
    enqueue_one()


def enqueue_same(tenant):
    _run(_queries.enqueue("napping", f"1 {time.time()}".encode()))


def work(slots):
    async def serve():
        queuer = PgQueuer(_driver)

        @queuer.entrypoint("noop")
        async def noop(job):
            record(job.payload.decode())

        @queuer.entrypoint("napping", concurrency_limit=slots // 2 if REMEDY else 0)
        async def napping(job):
            await nap(*map(float, job.payload.split()))

        # Half of the slots is the largest batch that pgqueuer allows.
        await queuer.run(batch_size=min(slots // 2, 100), max_concurrent_tasks=slots)

    _run(serve())
