"""Real workers share one limit for a service, fairly, and through a kill."""

import json
import math
import signal
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.long.processes.stage import LONGEST_WAIT_SECONDS, ROOT, until
from tests.long.processes.test_certify import ALL_TRIGGERS, triggers

CAP, RATE, BURST = 4, 20, 2
NEWCOMERS = [f"new-{number}" for number in range(5)]
# A float of the epoch does not keep microseconds exactly.
ROUNDING = 1e-3


class Service(ThreadingHTTPServer):
    """Notes each call, and answers it while `is_open` is set. The first `refusals` get status 429."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.calls, self.waiting, self.peak, self.refusals = [], [], 0, 0
        self.lock, self.is_open = threading.Lock(), threading.Event()
        self.is_open.set()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        service, call = self.server, json.loads(self.headers["Facts"]) | {"at": time.time()}
        with service.lock:
            service.calls.append(call)
            service.waiting.append(call)
            service.peak = max(service.peak, len(service.waiting))
            is_refused = len(service.calls) <= service.refusals
        service.is_open.wait(LONGEST_WAIT_SECONDS)
        with service.lock:
            service.waiting.remove(call)
        self.send_response_only(429 if is_refused else 204)
        if is_refused:
            self.send_header("Retry-After", "1")
        self.end_headers()


@pytest.fixture
def service():
    with Service() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.is_open.set()
        server.shutdown()


def enqueue(stage, service, tenants, count):
    stage.query(
        "INSERT INTO tenantfair_run (tenant_id, task_path, queue_name, args, wake_at)"
        " SELECT unnest(%s::text[]), 'tests.long.processes.service_tasks.call', 'llm', %s::jsonb, now()",
        tenants * count,
        json.dumps([service.server_port]),
    )


@pytest.mark.parametrize("share", ["starts", "slots"])
def test_three_workers_keep_the_limit_and_the_turns_through_a_kill(make_stage, service, share):
    limits = {"llm": {"cap": CAP, "rate": f"{RATE}/s", "burst": BURST}}
    stage = make_stage(
        DEFAULT_MAX_ACTIVE_RUNS=100, CONCURRENCY=10, LEASE_SECONDS=6, SHARE=share, QUEUE_LIMITS=limits
    )
    workers = {worker.worker_pid: worker for worker in (stage.start_worker() for _ in range(3))}
    enqueue(stage, service, ["big"], 10_000)
    command = stage._command("tenantfair_certify", "--seconds=120", "--format=json")
    with subprocess.Popen(command, cwd=ROOT, env=stage.environment(), stdout=subprocess.PIPE) as certify:
        try:
            until(lambda: triggers(stage) == ALL_TRIGGERS and len(service.calls) > 20, "it records")
            service.is_open.clear()
            until(lambda: len(service.waiting) >= CAP, "the cap is reached")
            stage.until_completed(*stage.enqueue("quick", tenant="big", count=20))
            enqueue(stage, service, NEWCOMERS, 10)
            before, lost = len(service.calls), service.waiting[0]
            workers[lost["pid"]].end()
            service.is_open.set()

            left = "SELECT id FROM tenantfair_run WHERE tenant_id <> 'big' AND status <> 'completed'"
            until(lambda: not stage.query(left), "the newcomers' runs complete")
            stage.until_completed(lost["run"])
        finally:
            certify.send_signal(signal.SIGINT)
        certificate = json.loads(certify.communicate(timeout=LONGEST_WAIT_SECONDS)[0])

    assert service.peak == CAP
    calls = sorted(service.calls, key=lambda call: call["claimed"])
    tokens, since = BURST, -math.inf
    for call in calls:
        tokens, since = min(BURST, tokens + (call["claimed"] - since) * RATE) - 1, call["claimed"]
        assert tokens > -ROUNDING
    # Under "slots", two cursors go through the tenants, so each tenant can have two turns before the last.
    # A claim reads the clock before its turn at the lock, so neighbours within a burst can be swapped.
    turns = (2 if share == "slots" else 1) * len(NEWCOMERS) + BURST
    assert {call["tenant"] for call in calls[before : before + turns]} >= set(NEWCOMERS)
    assert (certificate["certified"], certificate["judged"] >= 50) == (True, True), certificate


def test_a_task_pauses_its_queue_and_a_worker_resumes_it(make_stage, service):
    stage = make_stage(QUEUE_LIMITS={"llm": {"cap": 1}})
    service.refusals = 1
    enqueue(stage, service, ["a", "b"], 1)
    stage.start_worker("--queue=llm")

    stage.until_all("completed")

    refused, following, _ = service.calls
    assert following["at"] >= refused["at"] + 1


def test_a_batch_worker_goes_on_at_a_cap_and_ends_at_a_rate(make_stage, service):
    stage = make_stage(QUEUE_LIMITS={"llm": {"cap": 1, "rate": "1/h", "burst": 3}})
    enqueue(stage, service, ["a"], 5)

    assert stage.manage("tenantfair_worker", "--batch").returncode == 0
    assert stage.statuses() == {"completed": 3, "running": 2}
