"""Throughput and enqueue-to-start of real worker processes, measured alike for every product."""

import re
import time
from pathlib import Path
from statistics import median

import psycopg

SLOTS = 16
NAP_SLOTS = 1000
_PATIENCE_SECONDS = 60


def measure(bench, client, runs=5000, processes=1):
    """Start workers on a backlog, then enqueue single runs. Return runs a second and the median wait."""
    runs, singles = bench.size(runs, least=50), bench.size(20, least=5)
    log = Path(client.environment["BENCH_STARTS"])
    log.write_text("")
    with bench.scope():
        workers = [bench.beside(client) for _ in range(processes)]
        client.enqueue_backlog(runs)
        client.vacuum()
        for worker in workers:
            worker.ping()
        for worker in workers:
            worker.send("work", SLOTS // processes)
        # The first fifth is warm-up.
        starts = sorted(start for start, _ in _read(log, runs, workers[0]))[runs // 5 :]
        _wait_for_last_writes(client, workers[0])
        for _ in range(singles):
            client.enqueue_one()
            time.sleep(0.1)  # the workload's pace: each run finds an idle worker
        waits = [start - sent for start, sent in _read(log, runs + singles, workers[0])[runs:]]
    return (len(starts) - 1) / (starts[-1] - starts[0]), 1000 * median(waits)


def measure_idle(bench, client):
    """Return the connections, the threads and the statements a second of a worker after its only run.

    A statement is what the server logs as one: a message, which may set a timeout before its query.
    """
    seconds, log = bench.size(30), Path(client.environment["BENCH_STARTS"])
    log.write_text("")
    with bench.scope(), psycopg.connect(client.environment["BENCH_URL"], autocommit=True) as connection:
        connection.execute(f"ALTER DATABASE {connection.info.dbname} SET log_statement = 'all'")
        worker = bench.beside(client)
        worker.send("work", SLOTS)
        client.enqueue_one()
        _read(log, 1, worker)
        time.sleep(seconds)  # until the worker has settled
        before = _logged_statements(bench)
        time.sleep(seconds)
        statements = _logged_statements(bench) - before
        (connections,) = connection.execute(
            "SELECT count(*) FROM pg_stat_activity"
            " WHERE datname = current_database() AND application_name <> ''"
        ).fetchone()
        return connections, worker.threads(), statements / seconds


def _logged_statements(bench):
    return len(re.findall(rb"LOG:  (statement|execute)", bench.server.log_path.read_bytes()))


def measure_naps(bench, client, runs):
    """Drain waiting coroutines in one process. Return runs a second, and its threads and connections."""
    runs = bench.size(runs, least=50)
    log = Path(client.environment["BENCH_STARTS"])
    log.write_text("")
    with bench.scope(), psycopg.connect(client.environment["BENCH_URL"], autocommit=True) as connection:
        worker = bench.beside(client)
        client.enqueue_naps(runs)
        client.vacuum()
        (since,) = connection.execute("SELECT clock_timestamp()").fetchone()
        # The client's own connections are idle from here on.
        count = (
            "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()"
            " AND backend_type = 'client backend' AND pid <> pg_backend_pid() AND state_change > %s"
        )
        worker.send("work", NAP_SLOTS)
        threads = connections = 0
        for tenth in range(1, 11):
            _wait_for(log, runs * tenth // 10, worker)
            threads = max(threads, worker.threads())
            connections = max(connections, connection.execute(count, [since]).fetchone()[0])
        _wait_for_last_writes(client, worker)
    # The first fifth is warm-up.
    ends = sorted(end for end, _ in _read(log, runs, worker))[runs // 5 :]
    return (len(ends) - 1) / (ends[-1] - ends[0]), threads, connections


def compare(bench, *sides, rounds=3):
    """Return the rates and the waits of each side. Every round starts new workers, so none is a warm-up."""
    return [list(zip(*side, strict=True)) for side in bench.alternate(*sides, rounds=rounds, warm_up=False)]


def _wait_for_last_writes(client, worker):
    """Wait until no transaction is writing and none has written since the previous look."""
    deadline, previous = time.monotonic() + _PATIENCE_SECONDS, None
    look = (
        "SELECT pg_snapshot_xmax(pg_current_snapshot()), count(backend_xid)"
        " FROM pg_stat_activity WHERE datname = current_database()"
    )
    with psycopg.connect(client.environment["BENCH_URL"], autocommit=True) as connection:
        while (seen := connection.execute(look).fetchone()) != previous or seen[1]:
            if time.monotonic() > deadline:
                raise worker.failure("did not stop writing")
            previous = seen
            time.sleep(0.05)


def _read(log, lines, worker):
    """Wait until `lines` tasks have started, and return when each started and when it was enqueued."""
    return [tuple(map(float, line.split())) for line in _wait_for(log, lines, worker).splitlines()]


def _wait_for(log, lines, worker):
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while (text := log.read_text()).count("\n") < lines:
        if time.monotonic() > deadline:
            raise worker.failure(f"did not start {lines} runs")
        time.sleep(0.1)
    return text
