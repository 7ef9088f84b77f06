"""Settings of a Celery project that notes each load, and holds what PROCESS_HOLDS names."""

import os
import socket
import threading

from tenantfair import process_kind
from tests.long.processes import ledger
from tests.long.processes.settings import *  # noqa: F403

ledger.append({"event": "loaded", "pid": os.getpid()})
match os.environ.get("PROCESS_HOLDS"):
    case "thread":
        threading.Thread(target=threading.Event().wait, name="exporter", daemon=True).start()
    case "socket":
        sockets = socket.socketpair()
    case "file":
        file = open(__file__)  # noqa: SIM115
    case "its kind":
        KIND = process_kind()
