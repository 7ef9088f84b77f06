"""Each timer of a worker has jitter, so that workers do not stay in step after a stall."""

import re
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import tenantfair
from tenantfair.utils import jitter
from tenantfair.worker import waiting
from tenantfair.worker.services import dispatcher, heartbeat, listener, maintenance, reporter
from tests.support.factories import policy_in_force
from tests.support.worker_parts import DispatcherRig, worker_context

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def stopped_clock(monkeypatch):
    policy_in_force()
    for module in (dispatcher, heartbeat, maintenance, reporter):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: 0.0, time=lambda: 0.0))


def stepped(service):
    service._step()
    return service


def polls():
    return [stepped(DispatcherRig(threads=1, interval=1).dispatcher)._schedule.latest]


def heartbeats():
    service = stepped(heartbeat.Heartbeat(worker_context()))
    return [service._due_at, service._pause()]


def reports():
    service = stepped(reporter.Reporter(worker_context(), None))
    return [service._beat_at, service._prune_at, service._pause()]


def upkeep():
    service = stepped(maintenance.Maintenance(worker_context(interval=1)))
    return [service._pause(), service._survey_at]


def backoffs():
    return [waiting.backoff(99, longest=8)]


def listens():
    service, pauses = listener.Listener(worker_context()), []

    def select(_, seconds):
        pauses.append(seconds)
        service.stop()
        return True

    selector = type("Selector", (listener.selectors.DefaultSelector,), {"select": select})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(listener, "selectors", SimpleNamespace(DefaultSelector=selector, EVENT_READ=1))
        patch.setattr(service, "_passes_trial", lambda _: True)
        service.run()
    return pauses


@pytest.mark.parametrize(
    ("timers", "longest", "shortest"),
    [
        (polls, [1], [0.75]),
        (heartbeats, [15, 1], [11.25, 0.75]),
        (reports, [5, 60, 1], [3.75, 45, 0.75]),
        (upkeep, [1, 10], [0.75, 7.5]),
        (listens, [7.5], [5.625]),
        (backoffs, [8], [4]),
    ],
)
def test_a_timer_is_shortened_at_random_and_never_lengthened(timers, longest, shortest, monkeypatch):
    for draw, expected in ((0.0, longest), (1.0, shortest)):
        monkeypatch.setattr(jitter.source, "random", lambda draw=draw: draw)
        assert timers() == expected


def test_rounds_of_pruning_and_forwarding_have_jitter_and_the_survey_comes_late(settings, monkeypatch):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "RETENTION": {"failed": "40s"}}
    service = maintenance.Maintenance(worker_context())
    monkeypatch.setattr(jitter.source, "random", lambda: 0.5)
    monkeypatch.setattr(service._helpers, "start", lambda *_: None)
    monkeypatch.setattr(maintenance, "databases", SimpleNamespace(aliases=lambda: ["default", "east"]))
    monkeypatch.setattr(maintenance.survey, "step", lambda _: 30)
    service._survey_at = 0

    assert [service._retention.step(), service._forwarder.step(), service._survey()] == [35, 1.75, 30.5]


def test_jitter_has_one_source():
    package = Path(tenantfair.__file__).parent
    users = [
        path.name
        for path in package.rglob("*.py")
        if re.search(r"^(import|from) random\b", path.read_text("utf-8"), re.MULTILINE)
    ]

    assert sorted(users) == ["jitter.py"]


def test_forks_draw_different_numbers():
    program = (
        "import os\n"
        "from tenantfair.utils.jitter import jittered\n"
        "os.fork()\n"
        "os.write(1, b'%r ' % jittered(1))"
    )
    first, second = subprocess.check_output([sys.executable, "-c", program], timeout=60).split()

    assert first != second
