"""Settings of a project whose setup starts a thread or opens a socket, and has an exit hook."""

import atexit
import ctypes
import os
import socket
import threading

from tenantfair import process_kind
from tests.long.processes import ledger
from tests.long.processes.settings import *  # noqa: F403

SET_UP_IN = os.getpid()

if os.environ["PROCESS_HOLDS"] == "thread":
    threading.Thread(target=threading.Event().wait, daemon=True).start()
elif os.environ["PROCESS_HOLDS"] == "native thread":
    libc = ctypes.CDLL(None)
    libc.pthread_create(ctypes.byref(ctypes.c_void_p()), None, libc.pause, None)
elif os.environ["PROCESS_HOLDS"] == "native thread until a fork":  # as OpenBLAS has
    libc, thread = ctypes.CDLL(None), ctypes.c_void_p()
    libc.pthread_create(ctypes.byref(thread), None, libc.pause, None)
    running = [thread]
    os.register_at_fork(before=lambda: running and libc.pthread_cancel(running.pop()))
elif os.environ["PROCESS_HOLDS"] == "socket":
    sockets = socket.socketpair()
atexit.register(ledger.append, {"event": "exit", "pid": os.getpid()})

ledger.append({"event": "loaded", "kind": process_kind()})
if process_kind() == "task" and (
    "PROCESS_CANNOT_START" in os.environ or os.path.exists(f"{os.environ[ledger.VARIABLE]}.broken")
):
    raise SystemExit(1)
if (port := os.environ.get("PROCESS_PORT")) and str(process_kind()) not in os.environ.get(
    "PROCESS_SKIPS", ""
):
    server = socket.create_server(("127.0.0.1", int(port)))
