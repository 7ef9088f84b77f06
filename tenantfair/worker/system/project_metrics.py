"""Collects the metrics that need the project: the gauges, and prometheus-client's default registry."""

from __future__ import annotations

import logging
import pickle
import socket
import threading
from collections.abc import Iterable
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, Final

from prometheus_client import REGISTRY, generate_latest
from prometheus_client.core import Metric
from prometheus_client.multiprocess import MultiProcessCollector
from prometheus_client.registry import Collector

from tenantfair.exceptions import ConfigurationError
from tenantfair.metrics.readings import Readings
from tenantfair.monitoring.prometheus import DomainCollector, gauges_left_out
from tenantfair.telemetry.logs import EventLog
from tenantfair.utils.own_connections import close_own_connections
from tenantfair.worker.system.metrics_server import (
    EVERYTHING,
    OUR_PREFIX,
    MetricsServer,
    is_multiprocess,
    without_samples,
)

log = EventLog(logging.getLogger("tenantfair.monitoring"))

# With the 5 s of the gauges, this stays below the 10 s that Prometheus waits by default.
_WAIT_SECONDS: Final = 3.0


class ProjectCollector(Collector):
    """Collects the project's own metrics. They are left out if late, so that ours are always served."""

    def __init__(self) -> None:
        self._readings: Readings[int, list[Metric]] = Readings(
            lambda _: _collect_here(), "tenantfair-metrics"
        )

    def describe(self) -> list[Metric]:
        """Return nothing. A registry would otherwise collect the metrics to learn their names."""
        return []

    def collect(self) -> list[Metric]:
        (reading,) = self._readings.take([0], _WAIT_SECONDS).values()
        if reading.done() and not reading.exception():
            return reading.result()
        _report(f"no answer in {_WAIT_SECONDS:g} s")
        return []


def open_server(address: tuple[str, int], local: Collector, using: str | Iterable[str]) -> MetricsServer:
    """Serve the `local` metrics, the gauges of `using` and the project's. Raises `ConfigurationError`."""
    try:
        return MetricsServer(*address, local, DomainCollector(using=using), ProjectCollector())
    except OSError as error:
        raise ConfigurationError(str(error)) from error


def offer(supervisor: socket.socket, using: Iterable[str]) -> None:
    """Answer the supervisor's requests for metrics, from a thread."""
    gauges, project = DomainCollector(using=using), ProjectCollector()

    def answer() -> None:
        # An error closes the socket, so that the supervisor does not wait.
        with supervisor, suppress(ConnectionError):
            supervisor.settimeout(None)  # the project may have set a default
            while request := supervisor.recv(1):
                families = gauges.collect() if request == EVERYTHING else []
                supervisor.sendall(pickle.dumps(families + project.collect()))

    threading.Thread(target=answer, name="tenantfair-metrics", daemon=True).start()


def _collect_here() -> list[Metric]:
    """Return the families whose names are not ours, up to the first collector that fails."""
    families = []
    gauges_left_out.set(True)
    try:
        source: Any = MultiProcessCollector(None) if is_multiprocess() else REGISTRY  # type: ignore[no-untyped-call]
        for family in source.collect():
            if not family.name.startswith(OUR_PREFIX):
                families.append(_checked(family))
    except Exception as error:
        # Only the class: the text of the project's error may hold its data.
        _report(f"a collector raised {type(error).__name__}")
    finally:
        close_own_connections()
    return families


def _checked(family: Metric) -> Metric:
    """Return a copy that needs none of the project's classes. Raises if it would break the whole scrape."""
    copy = without_samples(family)
    copy.samples = [
        each._replace(
            labels={str(name): str(text) for name, text in each.labels.items()}, value=float(each.value)
        )
        for each in family.samples
    ]
    registry: Any = SimpleNamespace(collect=lambda: [copy])
    generate_latest(registry)
    return copy


def _report(problem: str) -> None:
    log.warning("project_metrics_failed", "The project's own metrics cannot be read: %s", problem)
