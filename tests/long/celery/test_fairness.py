"""One tenant's backlog of Celery tasks does not delay another tenant's, through the death of a worker."""

import json
import signal
import subprocess
from collections import Counter

from tests.long.processes.stage import ROOT, until
from tests.long.processes.test_certify import ALL_TRIGGERS, triggers

NOISY, QUIET, THREADS = 2000, 20, 4
# From this one on, the noisy tasks wait at a gate. They then hold every thread when the worker is killed.
HELD_FROM = 100

UNFINISHED = "SELECT 1 FROM tenantfair_run WHERE finished_at IS NULL LIMIT 1"
STARTED_MEANWHILE = """
    SELECT count(*) AS n FROM tenantfair_run
    WHERE tenant_id = 'noisy' AND last_attempted_at > %s
        AND last_attempted_at < (SELECT max(started_at) FROM tenantfair_run WHERE tenant_id = 'quiet')
"""


def test_2000_tasks_of_one_tenant_do_not_delay_another_through_a_kill(shop):
    def count(event):
        return Counter((line["tenant"], line["number"]) for line in shop.ledger.events(event))

    gate = shop.gate()
    shop.send(f"[book.delay('noisy', n, n >= {HELD_FROM} and '{gate}') for n in range({NOISY})]")
    killed = shop.start_worker(f"--concurrency={THREADS}", "--reserve=0")
    until(lambda: len(held(count("start"))) == THREADS, "every thread waits at the gate")
    interrupted = held(count("start"))
    command = shop._command("tenantfair_certify", "--seconds=600", "--format=json")
    with subprocess.Popen(command, cwd=ROOT, env=shop.environment(), stdout=subprocess.PIPE) as certify:
        try:
            until(lambda: triggers(shop) == ALL_TRIGGERS, "claims are recorded")
            killed.end()
            shop.send(f"[book.delay('quiet', n) for n in range({QUIET})]")
            (sent,) = shop.query("SELECT clock_timestamp() AS at")
            gate.open()
            shop.start_worker(f"--concurrency={THREADS}")
            with shop.connect() as watcher:
                until(lambda: not watcher.execute(UNFINISHED).fetchone(), "all runs end", seconds=300)
        finally:
            certify.send_signal(signal.SIGTERM)
        certificate = json.loads(certify.communicate(timeout=300)[0])

    # In the order of arrival, 1,900 would have started first.
    assert shop.query(STARTED_MEANWHILE, sent["at"])[0]["n"] <= 2 * QUIET
    everything = {("noisy", n) for n in range(NOISY)} | {("quiet", n) for n in range(QUIET)}
    assert set(count("end")) == everything
    assert shop.statuses() == {"completed": len(everything)}
    assert all(count("start")[each] >= 2 for each in interrupted)
    assert (certificate["certified"], certificate["violations"]) == (True, [])


def held(starts):
    return {(tenant, number) for tenant, number in starts if number >= HELD_FROM}
