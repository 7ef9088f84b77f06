"""Serves a worker's counters over HTTP."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from tenantfair import metrics
from tenantfair.exceptions import ConfigurationError


class MetricsServer:
    """Serves `render()`, by default this process's counters, at `/metrics` in Prometheus text format."""

    def __init__(self, host: str, port: int, render: Callable[[], str] = metrics.render) -> None:
        self._server = (_Server6 if ":" in host else _Server)((host, port), _Handler)
        self._server.render = render
        self._thread = threading.Thread(
            target=self._server.serve_forever,
            name="tenantfair-metrics",
            daemon=True,
            kwargs={"poll_interval": 0.5},
        )

    @property
    def port(self) -> int:
        """The port in use, also when it was left to the system by 0."""
        return int(self._server.server_address[1])

    def start(self) -> None:
        """Begin to answer."""
        self._thread.start()

    def stop(self) -> None:
        """Stop answering and give the port back."""
        self._server.shutdown()
        self._server.server_close()


def open_server(
    address: tuple[str, int] | None, render: Callable[[], str] = metrics.render
) -> MetricsServer | None:
    """Return a server for `address`, if there is one; `ConfigurationError` when the port cannot be opened."""
    if address is None:
        return None
    try:
        return MetricsServer(*address, render)
    except OSError as error:
        raise ConfigurationError(f"metrics cannot be served on {address[0]}:{address[1]}: {error}") from error


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    render: Callable[[], str]


class _Server6(_Server):
    address_family = socket.AF_INET6


class _Handler(BaseHTTPRequestHandler):
    server: _Server

    def do_GET(self) -> None:
        if self.path.partition("?")[0] != "/metrics":
            self.send_error(404)
            return
        body = self.server.render().encode()
        self.send_response(200)
        self.send_header("Content-Type", metrics.CONTENT_TYPE)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        """Do not log requests, since scrapes come every few seconds."""
