"""A worker's port serves the project's own metrics, and they cannot spoil the worker's."""

import socket
import threading
from contextlib import ExitStack

import pytest
from prometheus_client import REGISTRY, Counter
from prometheus_client.core import GaugeMetricFamily

from tenantfair.metrics.exposition import LocalCollector
from tenantfair.monitoring.prometheus import DomainCollector
from tenantfair.worker.system import project_metrics
from tenantfair.worker.system.metrics_server import Workers
from tenantfair.worker.system.project_metrics import open_server
from tests.support.monitoring.scrapes import scrape

STARTED = ("tenantfair_worker_events_total", "started")


class Custom:
    def __init__(self, collect):
        self.collect = collect

    def describe(self):
        return []


@pytest.fixture
def register():
    with ExitStack() as stack:
        yield lambda collector: (REGISTRY.register(collector), stack.callback(REGISTRY.unregister, collector))


@pytest.fixture
def readings(monkeypatch):
    """The databases whose gauges were read."""
    read = []
    monkeypatch.setattr(DomainCollector, "_read", lambda self, alias: read.append(alias) or [])
    return read


@pytest.fixture
def port(readings):
    server = open_server(("127.0.0.1", 0), LocalCollector(dict), "default")
    yield server.port
    server.stop()


def test_a_counter_is_served_even_if_it_is_defined_after_the_start(port, register):
    register(mails := Counter("mails", "Mails sent.", ["kind"], registry=None))
    mails.labels("invoice").inc(3)

    assert scrape(port)["mails_total", "invoice"] == 3


def test_the_workers_names_stay_its_own_and_the_gauges_are_read_once(port, register, readings):
    register(DomainCollector())
    register(LocalCollector(lambda: {("tenantfair_worker_events_total", (("event", "started"),)): 7}))

    assert scrape(port)[STARTED] == 0
    assert readings == ["default"]


@pytest.mark.parametrize(
    "collect",
    [
        lambda: int("s3cret"),
        lambda: [GaugeMetricFamily("broken", "", value="s3cret")],
        lambda: ["s3cret"],
    ],
    ids=["raises", "no number", "no metric"],
)
def test_a_collector_that_fails_is_reported_without_its_data(port, register, caplog, collect):
    register(Custom(collect))

    assert STARTED in scrape(port)
    assert [record.event for record in caplog.records] == ["project_metrics_failed"]
    assert "s3cret" not in caplog.text


def test_a_collector_that_hangs_holds_one_thread_and_no_scrape(port, register, monkeypatch):
    monkeypatch.setattr(project_metrics, "_WAIT_SECONDS", 0.01)
    calls, began, may_end = [], threading.Event(), threading.Event()

    def hang():
        calls.append(began.set())
        may_end.wait()
        return []

    register(Custom(hang))
    try:
        assert all(STARTED in scrape(port) for _ in range(3))
        began.wait()
        assert len(calls) == 1
    finally:
        may_end.set()


def test_a_child_that_has_not_started_is_left_out(caplog):
    assert Workers(dict, {1: lambda: None}, has_labels=True).collect() == [*LocalCollector(dict).collect()]
    assert not caplog.records


def test_a_child_answers_every_scrape_even_with_more_than_a_socket_holds(register, readings):
    register(mails := Counter("mails", "long " * 200_000, registry=None))
    asking, answering = socket.socketpair()
    project_metrics.offer(answering, ["default"])
    collector = Workers(dict, {1: lambda: asking}, has_labels=True)

    with asking:
        for sent in (1, 2):
            mails.inc()
            assert [each.samples[0].value for each in collector.collect() if each.name == "mails"] == [sent]
