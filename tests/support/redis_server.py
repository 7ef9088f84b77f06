"""A private Redis server."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def private_redis() -> Iterator[int]:
    """Run a server on 127.0.0.1 that saves nothing, and yield its port."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            if not any("Ready to accept connections" in line for line in process.stdout):
                raise RuntimeError("redis-server did not start")
            yield port
        finally:
            process.terminate()
