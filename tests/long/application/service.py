"""A slow service on loopback. It counts tokens, answers 429, and always refuses one row's request."""

import json
import threading
import time
from collections import Counter, defaultdict
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SECONDS_A_CALL = 0.3
TOKENS_A_SECOND = 200_000 / 60
# Much less than a minute's tokens, so that a short run can exceed it.
BUCKET = 15_000


class Service(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.lock = threading.Lock()
        self.hopeless_row = None
        # How many of the next calls it refuses, whoever makes them.
        self.overloaded_for = 0
        self.answered, self.refusals = set(), Counter()
        # By user, the idempotency key and the content of each accepted event.
        self.events = defaultdict(list)
        self._full_at = 0.0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def model(self, row, tokens):
        full_at = max(self._full_at, time.monotonic()) + tokens / TOKENS_A_SECOND
        if row == self.hopeless_row:
            self.refusals["hopeless"] += 1
        elif self.overloaded_for:
            self.overloaded_for -= 1
            self.refusals["overloaded"] += 1
        elif full_at - time.monotonic() > BUCKET / TOKENS_A_SECOND:
            self.refusals["tokens"] += 1
        else:
            self._full_at = full_at
            self.answered.add(row)
            return 200
        return 429

    def event(self, user, key, email):
        if len(self.events[user]) == 2 and not self.refusals["event"]:
            self.refusals["event"] += 1
            return 503
        self.events[user].append((key, email))
        return 200


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with self.server.lock:
            status = (self.server.model if self.path == "/model" else self.server.event)(**body)
        time.sleep(SECONDS_A_CALL * (status == 200))  # the service's slowness
        with suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Retry-After", "3")
            self.end_headers()

    def log_message(self, *args):
        pass
