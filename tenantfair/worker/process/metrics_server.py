"""Serves metrics over HTTP, with prometheus-client's server."""

from __future__ import annotations

import socket
from collections.abc import Iterable

from prometheus_client import start_http_server
from prometheus_client.registry import Collector

from tenantfair.exceptions import ConfigurationError
from tenantfair.metrics.exposition import registry_of
from tenantfair.monitoring.prometheus import DomainCollector
from tenantfair.worker.process.project_metrics import Children, ProjectCollector


class MetricsServer:
    """Serves `collectors` until `stop()`. Raises `ConfigurationError` if the port cannot be opened."""

    def __init__(self, host: str, port: int, *collectors: Collector) -> None:
        try:
            # Resolve a name to its IPv4 address. The library would take whichever the resolver lists first.
            address = host if ":" in host else socket.gethostbyname(host)
            self._server, thread = start_http_server(port, address, registry_of(*collectors))
        except (OSError, UnicodeError) as error:
            raise ConfigurationError(f"metrics cannot be served on {host}:{port}: {error}") from error
        thread.name = "tenantfair-metrics"

    @property
    def port(self) -> int:
        """The port in use. The system chooses one if 0 was given."""
        return self._server.server_port

    def stop(self) -> None:
        """Stop answering and release the port."""
        self._server.shutdown()
        self._server.server_close()


def open_server(
    address: tuple[str, int] | None,
    local: Collector,
    using: str | Iterable[str] | None,
    children: Children | None = None,
) -> MetricsServer | None:
    """Return a server of the `local` metrics, the gauges of `using` and the project's metrics.

    A supervisor passes its `children`. Without an address there is no server.
    """
    if address is None:
        return None
    return MetricsServer(*address, local, DomainCollector(using=using), ProjectCollector(children))
