"""Stands for a network: passes a Unix socket on to the server's, and delays each answer."""

import select
import socket
import time
from collections import deque
from contextlib import suppress

from psycopg.conninfo import conninfo_to_dict

from tests.benchmarks.adapters import URL

_NAME = ".s.PGSQL.5432"
_listener = socket.socket(socket.AF_UNIX)


def listen(folder):
    _listener.bind(f"{folder}/{_NAME}")
    _listener.listen()


def relay(seconds):
    """Serve until the process is ended."""
    target = f"{conninfo_to_dict(URL)['host']}/{_NAME}"
    partners, servers, answers = {}, set(), deque()
    while True:
        # The others round a timeout up to whole milliseconds.
        timeout = max(answers[0][0] - time.monotonic(), 0) if answers else None
        for ready in select.select([_listener, *partners], [], [], timeout)[0]:
            if ready is _listener:
                client, server = _listener.accept()[0], socket.socket(socket.AF_UNIX)
                server.connect(target)
                partners |= {client: server, server: client}
                servers.add(server)
                continue
            data = b""
            with suppress(OSError):
                data = ready.recv(1 << 18)
            if ready in servers:
                answers.append((time.monotonic() + seconds, partners[ready], data))
            else:
                _pass_on(partners[ready], data)
            if not data:
                del partners[ready]
                servers.discard(ready)
        while answers and answers[0][0] <= time.monotonic():
            _pass_on(*answers.popleft()[1:])


def _pass_on(receiver, data):
    with suppress(OSError):
        if data:
            receiver.sendall(data)
        else:
            receiver.shutdown(socket.SHUT_WR)
