"""Collects the project's own metrics, those of prometheus-client's default registry, for a worker's port.

A supervisor asks its children at each scrape, through a socket pair for each. Their series get the child's
number as a label and are not added up, because a sum means nothing for most gauges.
"""

from __future__ import annotations

import logging
import os
import pickle
import socket
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, Final

from django.db import connections
from prometheus_client import REGISTRY, generate_latest
from prometheus_client.core import Metric
from prometheus_client.multiprocess import MultiProcessCollector
from prometheus_client.registry import Collector

from tenantfair.metrics.readings import Readings
from tenantfair.monitoring.prometheus import gauges_left_out
from tenantfair.telemetry.logs import EventLog

log = EventLog(logging.getLogger("tenantfair.monitoring"))

_OUR_PREFIX: Final = "tenantfair_"
_LABEL: Final = "tenantfair_process"
# With the 5 s of the gauges, this stays below the 10 s that Prometheus waits by default.
_WAIT_SECONDS: Final = 3.0

# By number, functions that return the socket of the child that has this number now, if it can answer.
Children = Mapping[int, Callable[[], socket.socket | None]]


class ProjectCollector(Collector):
    """Collects from the `children`, or else from this process.

    A process that does not answer in time is left out, so that the worker's own metrics are always served.
    """

    def __init__(self, children: Children | None = None) -> None:
        self._children = {} if _is_multiprocess() else children or {}
        self._readings = Readings(self._read, "tenantfair-metrics")

    def describe(self) -> list[Metric]:
        """Return nothing. A registry would otherwise collect the metrics to learn their names."""
        return []

    def collect(self) -> list[Metric]:
        """Return one family for each name."""
        merged: dict[str, Metric] = {}
        for number, reading in self._readings.take(self._children or [0], _WAIT_SECONDS).items():
            if not reading.done():
                _report(f"no answer in {_WAIT_SECONDS:g} s")
            elif reading.exception() is None:  # otherwise the child has ended
                label = {_LABEL: str(number)} if number else {}
                for family in reading.result():
                    whole = merged.setdefault(family.name, _without_samples(family))
                    # Children that run different code may disagree.
                    if whole.type == family.type:
                        whole.samples += [
                            each._replace(labels=each.labels | label) for each in family.samples
                        ]
        return list(merged.values())

    def _read(self, number: int) -> list[Metric]:
        return _ask(self._children[number]()) if number else _collect_here()


def inherited_socket(descriptor: int) -> socket.socket:
    """Return the socket with this descriptor, and keep it from the programs that this process starts."""
    os.set_inheritable(descriptor, False)
    return socket.socket(fileno=descriptor)


def offer(supervisor: socket.socket) -> None:
    """Answer each byte from the supervisor with this process's metrics, from a thread."""
    threading.Thread(target=_answer, args=[supervisor], name="tenantfair-metrics", daemon=True).start()


def _answer(supervisor: socket.socket) -> None:
    # An error closes the socket, so that the supervisor does not wait.
    with supervisor, suppress(ConnectionError):
        supervisor.settimeout(None)  # the project may have set a default
        while supervisor.recv(1):
            supervisor.sendall(pickle.dumps(_collect_here()))


def _ask(child: socket.socket | None) -> list[Metric]:
    if child is None:
        return []
    child.settimeout(None)
    with child.makefile("rb") as answer:
        child.sendall(b"?")
        families: list[Metric] = pickle.load(answer)  # noqa: S301 - from our own child
        return families


def _collect_here() -> list[Metric]:
    """Return the families whose names are not ours, up to the first collector that fails."""
    families = []
    gauges_left_out.set(True)
    try:
        source: Any = MultiProcessCollector(None) if _is_multiprocess() else REGISTRY  # type: ignore[no-untyped-call]
        for family in source.collect():
            if not family.name.startswith(_OUR_PREFIX):
                families.append(_checked(family))
    except Exception as error:
        # Only the class: the text of the project's error may hold its data.
        _report(f"a collector raised {type(error).__name__}")
    finally:
        connections.close_all()
    return families


def _checked(family: Metric) -> Metric:
    """Return a copy that needs none of the project's classes. Raises if it would break the whole scrape."""
    copy = _without_samples(family)
    copy.samples = [
        each._replace(labels=dict(each.labels), value=float(each.value)) for each in family.samples
    ]
    registry: Any = SimpleNamespace(collect=lambda: [copy])
    generate_latest(registry)
    return copy


def _without_samples(family: Metric) -> Metric:
    return Metric(family.name, str(family.documentation), family.type, family.unit)


def _is_multiprocess() -> bool:
    """Return whether prometheus-client keeps the values of all processes in files."""
    return "PROMETHEUS_MULTIPROC_DIR" in os.environ


def _report(problem: str) -> None:
    log.warning("project_metrics_failed", "The project's own metrics cannot be read: %s", problem)
