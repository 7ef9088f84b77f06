"""Serves metrics over HTTP, with prometheus-client's server. It needs no Django settings."""

from __future__ import annotations

import os
import pickle
import socket
from collections.abc import Callable, Mapping
from typing import Final

from prometheus_client import start_http_server
from prometheus_client.core import Metric
from prometheus_client.registry import Collector

from tenantfair.metrics.exposition import WorkerCollector, registry_of
from tenantfair.metrics.readings import Readings
from tenantfair.metrics.store import Key
from tenantfair.worker.system.reserve_board import RESERVE

OUR_PREFIX: Final = "tenantfair_"
# What a supervisor asks a worker for: the project's metrics alone, or the gauges too.
PROJECT, EVERYTHING = b"p", b"e"
# More than a worker waits for both, and less than the 10 s that Prometheus waits by default.
_WAIT_SECONDS: Final = 8.5


class MetricsServer:
    """Serves `collectors` until `stop()`. Raises `OSError` if the port cannot be opened."""

    def __init__(self, host: str, port: int, *collectors: Collector) -> None:
        try:
            # Resolve a name to its IPv4 address. The library would take whichever the resolver lists first.
            address = host if ":" in host else socket.gethostbyname(host)
            self._server, thread = start_http_server(port, address, registry_of(*collectors))
        except (OSError, UnicodeError) as error:
            raise OSError(f"metrics cannot be served on {host}:{port}: {error}") from error
        thread.name = "tenantfair-metrics"

    @property
    def port(self) -> int:
        """The port in use. The system chooses one if 0 was given."""
        return self._server.server_port

    def stop(self) -> None:
        self._server.shutdown()
        self._server.server_close()


class Workers(Collector):
    """Collects for a supervisor: its `totals`, the gauges from one worker, and each one's project metrics.

    The last get the worker's number as a label and are not added up: a sum means nothing for most gauges.
    `sockets` has a function for each number, which returns the socket of a worker that can answer.
    """

    def __init__(
        self,
        totals: Callable[[], Mapping[Key, float]],
        sockets: Mapping[int, Callable[[], socket.socket | None]],
        *,
        has_labels: bool,
    ) -> None:
        self._totals = WorkerCollector(totals)
        self._sockets = sockets
        self._has_labels = has_labels
        self._readings = Readings(self._ask, "tenantfair-metrics")
        self._numbers: list[int] = []

    def collect(self) -> list[Metric]:
        """Return one family for each name. A worker that does not answer in time is left out."""
        merged = {family.name: family for family in self._totals.collect()}
        self._numbers = [number for number, find in self._sockets.items() if find()]
        asked = self._numbers[:1] if is_multiprocess() else self._numbers
        for number, reading in self._readings.take(asked, _WAIT_SECONDS).items():
            name = "reserve" if number == RESERVE else str(number) if self._has_labels else None
            label = {"tenantfair_process": name} if name and not is_multiprocess() else {}
            for family in reading.result() if reading.done() and not reading.exception() else ():
                whole = merged.setdefault(family.name, without_samples(family))
                if family.name.startswith(OUR_PREFIX):
                    whole.samples = family.samples
                elif whole.type == family.type:  # workers that run different code may disagree
                    whole.samples += [each._replace(labels=each.labels | label) for each in family.samples]
        return list(merged.values())

    def _ask(self, number: int) -> list[Metric]:
        if (worker := self._sockets[number]()) is None:
            return []
        worker.settimeout(None)
        with worker.makefile("rb") as answer:
            worker.sendall(EVERYTHING if number in self._numbers[:1] else PROJECT)
            return list(pickle.load(answer))  # noqa: S301 - from our own child


def without_samples(family: Metric) -> Metric:
    return Metric(family.name, str(family.documentation), family.type, family.unit)


def is_multiprocess() -> bool:
    """Return whether prometheus-client keeps the values of all processes in files."""
    return "PROMETHEUS_MULTIPROC_DIR" in os.environ
