"""Renders the counters and histograms with prometheus-client."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import accumulate, product
from typing import Final

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from tenantfair.metrics import by_task
from tenantfair.metrics.families import (
    FAMILIES,
    HISTOGRAMS,
    OUTCOMES,
    TASK_ATTEMPTS,
    TASK_DURATION,
    TASK_WAIT,
    Family,
    Histogram,
)
from tenantfair.metrics.store import Key, export, histogram_keys

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

# The value that ends a sample's line. prometheus-client writes 2.0 and 1.234567e+06.
_VALUE: Final = re.compile(r"(?<= )\d+(\.\d+)?(e\+\d+)?$", re.MULTILINE)


class LocalCollector(Collector):
    """Collects the values that `read()` returns, by default those of this process.

    Every declared series starts at 0: Prometheus sees no increase in a series that first appears at 1.
    """

    def __init__(
        self, read: Callable[[], Mapping[Key, float]] = export, histograms: Sequence[Histogram] = HISTOGRAMS
    ) -> None:
        self._read = read
        self._histograms = histograms

    def collect(self) -> Iterator[Metric]:
        """Yield every counter and histogram, from one reading."""
        values = self._read()
        for family in FAMILIES:
            yield _counter(family, values)
        for histogram in self._histograms:
            yield _histogram(histogram, values)


class WorkerCollector(LocalCollector):
    """Adds the metrics by task, if this process has counted any or got them from its workers."""

    def collect(self) -> Iterator[Metric]:
        yield from super().collect()
        if not (rows := sorted(by_task.export().items())):
            return
        labels = ["task", "queue"]
        attempts = CounterMetricFamily(TASK_ATTEMPTS.name, TASK_ATTEMPTS.help, labels=[*labels, "outcome"])
        for (pair, row), outcome in product(rows, OUTCOMES):
            attempts.add_metric([*pair, outcome], row.get(outcome, 0))
        yield attempts
        for each in (TASK_WAIT, TASK_DURATION):
            metric, bounds = HistogramMetricFamily(each.name, each.help, labels=labels), _bounds(each)
            for pair, row in rows:
                counts = accumulate(row.get((each.name, index), 0) for index in range(len(bounds)))
                metric.add_metric(pair, list(zip(bounds, counts, strict=True)), row.get(each.name, 0))
            yield metric


def registry_of(*collectors: Collector) -> CollectorRegistry:
    registry = CollectorRegistry(auto_describe=True)
    for collector in collectors:
        registry.register(collector)
    return registry


def render(values: Mapping[Key, float] | None = None) -> str:
    """Return this process's counters and histograms as Prometheus text, or the counters of a `snapshot()`."""
    collector = LocalCollector() if values is None else LocalCollector(lambda: values, histograms=())
    return _VALUE.sub(_as_integer, generate_latest(registry_of(collector)).decode())


def _as_integer(value: re.Match[str]) -> str:
    """Return a whole number in digits, because callers may parse a count with int()."""
    number = float(value[0])
    return str(int(number)) if number.is_integer() else value[0]


def _counter(family: Family, values: Mapping[Key, float]) -> Metric:
    declared = product(*([(label, text) for text in texts] for label, texts in family.labels.items()))
    series: dict[tuple[tuple[str, str], ...], float] = dict.fromkeys(declared, 0)
    series.update({labels: value for (name, labels), value in values.items() if name == family.name})
    metric = CounterMetricFamily(family.name, family.help, labels=list(family.labels))
    for labels, value in sorted(series.items()):
        metric.add_metric([text for _, text in labels], value)
    return metric


def _bounds(histogram: Histogram) -> list[str]:
    return [dict(labels)["le"] for _, labels in histogram_keys(histogram)[1]]


def _histogram(histogram: Histogram, values: Mapping[Key, float]) -> Metric:
    total, buckets = histogram_keys(histogram)
    counts = accumulate(values.get(key, 0) for key in buckets)
    return HistogramMetricFamily(
        histogram.name,
        histogram.help,
        buckets=list(zip(_bounds(histogram), counts, strict=True)),
        sum_value=values.get(total, 0),
    )
