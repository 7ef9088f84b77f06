"""Collects the project's own metrics, those of prometheus-client's default registry, for a worker's port.

A supervisor asks its children at each scrape, through a Unix socket for each. Their series get the child's
number as a label and are not added up, because a sum means nothing for most gauges.
"""

from __future__ import annotations

import logging
import os
import pickle
import socket
import tempfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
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


class ProjectCollector(Collector):
    """Collects from the `children`, given as sockets by number, or else from this process.

    A process that does not answer in time is left out, so that the worker's own metrics are always served.
    """

    def __init__(self, children: Mapping[int, str] | None = None) -> None:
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
            elif reading.exception() is None:  # otherwise the child is starting or has ended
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
        return _ask(self._children[number]) if number else _collect_here()


@contextmanager
def socket_paths(children: int) -> Iterator[dict[int, str]]:
    """Yield a path for each of the children, by number, in a folder that only this user can enter."""
    if not children:
        yield {}
        return
    with tempfile.TemporaryDirectory(prefix="tenantfair-", ignore_cleanup_errors=True) as folder:
        yield {number: f"{folder}/{number}" for number in range(1, children + 1)}


def offer(path: str) -> None:
    """Answer the supervisor's scrapes at `path` from now on, in place of any predecessor."""
    listener = socket.socket(socket.AF_UNIX)
    try:
        Path(path).unlink(missing_ok=True)
        listener.bind(path)
        listener.listen()
    except OSError as error:
        listener.close()
        _report(str(error))
    else:
        threading.Thread(target=_answer, args=[listener], name="tenantfair-metrics", daemon=True).start()


def _answer(listener: socket.socket) -> None:
    # An error closes the listener, so that the supervisor is refused and does not wait.
    with listener:
        while True:
            with suppress(ConnectionError, TimeoutError), listener.accept()[0] as asker:
                asker.sendall(pickle.dumps(_collect_here()))


def _ask(path: str) -> list[Metric]:
    with socket.socket(socket.AF_UNIX) as child:
        child.connect(path)
        with child.makefile("rb") as answer:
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
