"""How long a quiet tenant waits beside one whose runs have large arguments or results."""

import random
import time
from itertools import product

from tests.benchmarks import workers
from tests.benchmarks.report import Row

# Twice the default threads, so that memory can be compared between the halves.
RUNS = 40
MEBIBYTES = (2, 6)
ADAPTER = "ours_payloads"
SETUPS = {
    "threads": {},
    "processes": {"POOL": "processes", "CONCURRENCY": 8},
    "event loop": {"EVENT_LOOP": True},
    "Celery": {"CELERY": {"APP": f"tests.benchmarks.adapters.{ADAPTER}.app"}},
}
_GAP_SECONDS = 0.25
_PATIENCE_SECONDS = 300


def payloads(bench):
    chance = random.Random(0)
    sizes = [chance.uniform(*MEBIBYTES) for _ in range(bench.size(RUNS, least=2))]
    for (name, settings), where in product(SETUPS.items(), ("arguments", "results")):
        with bench.scope():
            completed, wait, peaks = measure(bench, settings, where, sizes)
        what = f"{name}, large {where}"
        yield Row(f"{what}: completed at the first start", completed, f"{completed}", at_least=len(sizes))
        yield Row("the same: a quiet tenant's longest wait", wait, f"{wait:.2f} s", at_most=1)
        early, late = peaks
        sizes_seen = f"{late:,.0f} MB", f"first half: {early:,.0f} MB"
        yield Row("the same: peak memory in the second half", late / early, *sizes_seen, at_most=1.5)


def measure(bench, settings, where, sizes):
    """Return the large runs that completed, the longest quiet wait, and the peak size in each half."""
    client = bench.quick_start(adapter=ADAPTER, **settings)
    client.enqueue_large(where, sizes)
    client.vacuum()
    with workers.running_worker(bench, client, None) as (worker, log):
        workers.wait_until_ready(client, worker, log, "enqueue_quiet")
        _wait_until_idle(worker)
        client.resume()
        peaks, quiet, give_up_at = [worker.megabytes()] * 2, 0, time.monotonic() + _PATIENCE_SECONDS
        while (counts := client.count_large())[0] and time.monotonic() < give_up_at:
            client.enqueue_quiet()
            quiet += 1
            is_late = 2 * counts[0] <= len(sizes)
            if quiet % 4 == 1:  # reading the size takes time
                peaks[is_late] = max(peaks[is_late], worker.megabytes())
            time.sleep(_GAP_SECONDS)  # the workload's rate of arrivals
        waits = [start - sent for start, sent in workers.read_log(log, quiet, worker)]
    return counts[1], max(waits, default=0), peaks


def _wait_until_idle(worker):
    """Wait until a pool's processes have started too."""
    for _ in range(120):
        before = worker.cpu_seconds()
        time.sleep(0.5)
        if worker.cpu_seconds() - before < 0.1:
            return
    raise worker.failure("did not become idle")
