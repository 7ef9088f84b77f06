"""Real workers deliver each key's events in order, through refusals, a kill and a cancel."""

import json
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count, groupby

import pytest

from tests.long.processes.stage import until

EVENTS = 8
TENANTS, KEYS = [f"t{number}" for number in range(20)], list("abcde")


class Receiver(ThreadingHTTPServer):
    """Refuses one call in ten, and keeps the calls of the key "hangs" and the 200th waiting."""

    request_queue_size = 64

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.calls, self.accepted, self.numbers = defaultdict(list), defaultdict(list), count(1)
        self.victim, self.overtaken = None, []
        self.lock, self.closing = threading.Lock(), threading.Event()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        receiver, (_, tenant, key, event, run_id) = self.server, self.path.split("/")
        with receiver.lock:
            number, event = next(receiver.numbers), int(event)
            receiver.calls[tenant, key].append(event)
            if event > 1 and event - 1 not in receiver.accepted[tenant, key]:
                receiver.overtaken.append(self.path)
        if number == 200:
            receiver.victim = run_id
        if key == "hangs" or number == 200:
            receiver.closing.wait()
            return
        if number % 10:
            receiver.accepted[tenant, key].append(event)
        self.send_response_only(204 if number % 10 else 503)
        self.end_headers()


@pytest.fixture
def receiver():
    with Receiver() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.closing.set()
        server.shutdown()


def enqueue(stage, receiver, tenants, keys, events):
    stage.query(
        "INSERT INTO tenantfair_run (tenant_id, task_path, args, status, serial_key, retry_limit)"
        " SELECT tenant, 'tests.long.processes.ordered_tasks.deliver', jsonb_build_array(%s, key, n),"
        " 'waiting', key, 20"
        " FROM unnest(%s::text[]) AS tenant, unnest(%s::text[]) AS key, generate_series(1, %s) AS n"
        " ORDER BY n",
        receiver.server_port,
        tenants,
        keys,
        events,
    )


def test_three_workers_deliver_in_order_beside_a_key_that_hangs(receiver, make_stage):
    stage = make_stage(LEASE_SECONDS=6)
    workers = {name: stage.start_worker(f"--worker-id={name}") for name in ("one", "two", "three")}
    enqueue(stage, receiver, ["t0"], ["hangs"], 10_000)
    enqueue(stage, receiver, TENANTS, KEYS, EVENTS)

    victim = until(lambda: receiver.victim, "a call waits")
    workers[stage.run(victim)["claimed_by"]].end()
    until(lambda: stage.statuses().get("completed") == 100 * EVENTS, "all other events arrive", 180)

    assert set(receiver.calls.pop(("t0", "hangs"))) == {1}
    assert stage.statuses()["waiting"] == 9_999
    assert not receiver.overtaken
    # The kill and the refusals repeat calls, but never one of an earlier event.
    assert [[event for event, _ in groupby(calls)] for calls in receiver.calls.values()] == [
        list(range(1, EVENTS + 1))
    ] * 100


def test_a_cancelled_task_that_outlasts_its_lease_is_not_overlapped(make_stage, tmp_path):
    stage = make_stage(LEASE_SECONDS=4, STOP_GRACE=300)
    stage.start_worker()
    stage.query(
        "INSERT INTO tenantfair_run (tenant_id, task_path, args, status, serial_key) SELECT 'acme',"
        " 'tests.long.processes.ordered_tasks.stubborn', %s::jsonb, 'waiting', 'k'"
        " FROM generate_series(1, 2)",
        json.dumps([str(tmp_path)]),
    )
    until((tmp_path / "started").exists, "the first starts")
    assert stage.manage("tenantfair_cancel", "--state=running", "--noinput").returncode == 0

    renewed = "SELECT 1 FROM tenantfair_handover, tenantfair_run WHERE not_before > finished_at + '9 s'"
    until(lambda: stage.query(renewed), "the key is kept beyond the lease")
    assert stage.statuses() == {"cancelled": 1, "waiting": 1}
    (tmp_path / "release").touch()
    until(lambda: "completed" in stage.statuses(), "the second completes")
