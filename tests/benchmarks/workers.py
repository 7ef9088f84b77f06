"""Throughput and enqueue-to-start of real worker processes, measured alike for every product."""

import re
import time
from contextlib import contextmanager
from pathlib import Path
from statistics import median

import psycopg

SLOTS = 16
NAP_SLOTS = 1000
POOL_SLOTS = 8
NEIGHBOURS = 3
FLEET = 12
# Longer than the default lease.
_PATIENCE_SECONDS = 120
_OWN_SESSIONS = (
    "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name <> ''"
)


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
        starts = sorted(start for start, _ in read_log(log, runs, workers[0]))[runs // 5 :]
        _wait_for_last_writes(client, workers[0])
        for _ in range(singles):
            client.enqueue_one()
            time.sleep(0.1)  # the workload's pace: each run finds an idle worker
        waits = [start - sent for start, sent in read_log(log, runs + singles, workers[0])[runs:]]
    return (len(starts) - 1) / (starts[-1] - starts[0]), 1000 * median(waits)


def measure_drain(bench, client, enqueue, runs, slots=None, *flags, kind=None, **variables):
    """Return the runs a second of one worker, on a backlog from the adapter's function `enqueue`."""
    runs = bench.size(runs, least=50)
    getattr(client, enqueue)(runs, *filter(None, [kind]))
    client.vacuum()
    with running_worker(bench, client, slots, *flags, **variables) as (worker, log):
        # The first fifth is warm-up.
        times = sorted(moment for moment, _ in read_log(log, runs, worker))[runs // 5 :]
        _wait_for_last_writes(client, worker)
    return (len(times) - 1) / (times[-1] - times[0])


def measure_fleet(bench, client, enqueue="enqueue_one", slots=None, *flags):
    """Enqueue single runs for many idle workers. Return the claims for each run, and the median wait."""
    size, runs = bench.size(FLEET, least=2), bench.size(50, least=5)
    log = Path(client.environment["BENCH_STARTS"])
    log.write_text("")
    with psycopg.connect(client.environment["BENCH_URL"], autocommit=True) as connection:
        connection.execute(f"ALTER DATABASE {connection.info.dbname} SET track_functions = 'pl'")
        connection.execute("SELECT pg_stat_reset()")
        with bench.scope():
            fleet = [bench.beside(client) for _ in range(size)]
            for worker in fleet:
                worker.send("work", slots, *flags)
            listening = f"{_OWN_SESSIONS} AND query ~ '^LISTEN' AND query !~ 'trial'"
            _wait_for_count(connection, listening, size)
            for _ in range(runs):
                time.sleep(0.2)  # the workload's pace
                getattr(client, enqueue)()
            waits = [start - sent for start, sent in read_log(log, runs, fleet[0])]
        # A session reports its last calls when it ends.
        _wait_for_count(connection, _OWN_SESSIONS, 0)
        (claims,) = connection.execute(
            "SELECT calls FROM pg_stat_user_functions WHERE funcname = 'tenantfair_lock_policy'"
        ).fetchone()
    return claims / runs, 1000 * median(waits)


def measure_connections(bench, client):
    """Return samples of a worker's own connections, while some of its tasks last and others come and go."""
    with (
        psycopg.connect(client.environment["BENCH_URL"], autocommit=True) as connection,
        running_worker(bench, client, SLOTS) as (worker, log),
        _holding(client, worker, log, NEIGHBOURS),
    ):
        samples = []
        for _ in range(bench.size(200, least=5)):
            client.enqueue_backlog(20)
            time.sleep(0.1)  # the workload's pace
            samples.append(connection.execute(_OWN_SESSIONS).fetchone()[0])
    return samples


def _wait_for_count(connection, query, expected):
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while (count := connection.execute(query).fetchone()[0]) != expected:
        if time.monotonic() > deadline:
            raise RuntimeError(f"{count} instead of {expected}: {query}")
        time.sleep(0.1)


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
        read_log(log, 1, worker)
        time.sleep(seconds)  # until the worker has settled
        before = _logged_statements(bench)
        time.sleep(seconds)
        statements = _logged_statements(bench) - before
        (connections,) = connection.execute(_OWN_SESSIONS).fetchone()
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
    ends = sorted(end for end, _ in read_log(log, runs, worker))[runs // 5 :]
    return (len(ends) - 1) / (ends[-1] - ends[0]), threads, connections


def measure_memory(bench, client, slots=SLOTS):
    """Return the megabytes of a worker's processes, once all its threads are busy after a backlog."""
    with running_worker(bench, client, slots) as (worker, log):
        runs = bench.size(1000)
        client.enqueue_backlog(runs)
        _wait_for(log, runs, worker)
        with _holding(client, worker, log, slots):
            return worker.megabytes()


def measure_crash(bench, client):
    """Return the seconds from a task's segfault until the last of its neighbours has started again."""
    with running_worker(bench, client, SLOTS) as (worker, log), _holding(client, worker, log, NEIGHBOURS):
        client.enqueue_segfault()
        crash, *restarts = (start for start, _ in read_log(log, 2 * NEIGHBOURS + 1, worker)[NEIGHBOURS:])
    return max(restarts) - crash


def measure_pool(bench, client, *flags):
    """Drain a backlog once all of a pool's processes are up. Return runs a second, and its connections."""
    runs = bench.size(5000, least=50)
    count = (
        "SELECT count(*) FROM pg_stat_activity"
        " WHERE datname = current_database() AND backend_type = 'client backend' AND backend_start > %s"
    )
    client.enqueue_backlog(1)  # so that the client has connected before the worker does
    with psycopg.connect(client.environment["BENCH_URL"], autocommit=True) as connection:
        (since,) = connection.execute("SELECT clock_timestamp()").fetchone()
        with running_worker(bench, client, POOL_SLOTS, *flags) as (worker, log):
            _wait_for(log, 1, worker)
            with _holding(client, worker, log, POOL_SLOTS):
                client.enqueue_backlog(runs)
                client.vacuum()
                log.write_text("")
            connections = 0
            for tenth in range(1, 11):
                _wait_for(log, runs * tenth // 10, worker)
                connections = max(connections, connection.execute(count, [since]).fetchone()[0])
    # The first fifth is warm-up.
    starts = sorted(start for start, _ in read_log(log, runs, worker))[runs // 5 :]
    return (len(starts) - 1) / (starts[-1] - starts[0]), connections


def cpu_per_run(client, worker, task_name, runs):
    """Let a running worker drain a backlog. Return the CPU milliseconds of all its processes for each run."""
    deadline, before = time.monotonic() + _PATIENCE_SECONDS, worker.cpu_seconds()
    client.enqueue_named(task_name, runs)
    while not client.is_drained():
        if time.monotonic() > deadline:
            raise worker.failure(f"did not finish {runs} runs")
        time.sleep(0.1)
    return 1000 * (worker.cpu_seconds() - before) / runs


@contextmanager
def running_worker(bench, client, *arguments, **variables):
    """Yield a new worker, and the empty log of its starts."""
    log = Path(client.environment["BENCH_STARTS"])
    log.write_text("")
    with bench.scope():
        worker = bench.beside(client, **variables)
        worker.send("work", *arguments)
        yield worker, log


def wait_until_whole(client, worker, *commands):
    """Wait until all processes of a new worker are up."""
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while not client.is_whole(*commands):
        if time.monotonic() > deadline:
            raise worker.failure("did not start its reserve")
        time.sleep(0.1)


def wait_until_ready(client, worker, log, enqueue, *commands):
    """Wait until all of a new worker is up, and has run a task of `enqueue`. Leave the log empty."""
    wait_until_whole(client, worker, *commands)
    log.write_text("")
    getattr(client, enqueue)("first")
    _wait_for(log, 1, worker)
    log.write_text("")


@contextmanager
def _holding(client, worker, log, slots):
    """Keep `slots` tasks running during the block. The log then begins with their starts."""
    gate = log.with_suffix(".gate")
    gate.unlink(missing_ok=True)
    log.write_text("")
    client.enqueue_holders(slots, str(gate))
    try:
        _wait_for(log, slots, worker)
        yield
    finally:
        gate.touch()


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


def read_log(log, lines, worker):
    """Wait until `lines` tasks have started, and return when each started and when it was enqueued."""
    return [tuple(map(float, line.split())) for line in _wait_for(log, lines, worker).splitlines()]


def _wait_for(log, lines, worker):
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while (text := log.read_text()).count("\n") < lines:
        if time.monotonic() > deadline:
            raise worker.failure(f"did not start {lines} runs")
        time.sleep(0.1)
    return text
