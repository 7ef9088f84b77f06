"""Keeps a product's processes from every address but that of its own Redis. PostgreSQL has a Unix socket."""

import os
import sys
from pathlib import Path

REDIS = ("127.0.0.1", int(os.environ["REDIS_PORT"]))
CACHE_URL, OLD_BROKER_URL = (f"redis://{REDIS[0]}:{REDIS[1]}/{number}" for number in (0, 1))
FOLDER = Path.home()


def restrict():
    sys.addaudithook(_refuse)


def _refuse(event, arguments):
    # Weblate looks for a syslog, and Django's mail for this machine's full name. Both can do without.
    if event == "socket.gethostbyaddr" or (event == "socket.connect" and arguments[1] == "/dev/log"):
        raise PermissionError(event)
    if event in {"socket.getaddrinfo", "socket.gethostbyname"}:
        address, allowed = arguments[0], REDIS[0]
    elif event in {"socket.connect", "socket.sendto"} and isinstance(arguments[1], tuple):
        address, allowed = arguments[1], REDIS
    else:
        return
    if address != allowed:
        # Also in a file, because the product may catch the error.
        with (FOLDER / "refused.log").open("a") as log:
            print(event, address, file=log)
        raise PermissionError(f"the product must not reach {address}")
