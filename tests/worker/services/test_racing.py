"""Workers that have lost a race for a run leave the next notification to the winner for a moment."""

from types import SimpleNamespace

import pytest

from tenantfair import claim
from tenantfair.models import Policy
from tenantfair.utils import jitter
from tenantfair.worker import polling, waiting
from tenantfair.worker.services import dispatcher
from tests.support.factories import policy_in_force, run_in
from tests.support.worker_parts import DispatcherRig

pytestmark = pytest.mark.django_db(transaction=True)

# The longest hesitation. A busy sibling must not take a burst of runs before it ends.
LATE = pytest.approx(polling.STEP_SECONDS, abs=1e-5)


class Racer:
    """A dispatcher in the test's thread, whose clock moves only while it waits."""

    def __init__(self, monkeypatch, **options):
        self.now = 1000.0
        self.on_tick = lambda: None
        for module in (dispatcher, waiting):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: self.now))
        monkeypatch.setattr(jitter.source, "random", lambda: 0.0)
        self.rig = DispatcherRig(**{"threads": 4} | options)
        self.wakeup = self.rig.dispatcher._wakeup
        self.wakeup.changed.wait = self._tick
        self.poll()

    def _tick(self, seconds):
        self.now += min(max(seconds, 1e-6), 0.003)
        self.on_tick()

    def poll(self):
        """Make the next poll, and return the seconds until it began."""
        began = self.now
        self.rig.dispatcher._wait()
        self.rig.dispatcher._step_safely()
        return self.now - began

    def answer(self):
        """After a quiet second, return how long a notification waits for its poll."""
        self.now += 1
        self.wakeup.request()
        self.rig.dispatcher._wait()
        self.wakeup.notify()
        return self.poll()

    def lose(self):
        check = claim.next_claim_in

        def check_and_be_overtaken(**options):
            seconds = check(**options)
            assert claim.claim_due(2).leases
            return seconds

        run_in("queued")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(claim, "next_claim_in", check_and_be_overtaken)
            self.answer()


@pytest.fixture(autouse=True)
def policy():
    policy_in_force()


@pytest.fixture
def loser(monkeypatch):
    racer = Racer(monkeypatch)
    racer.lose()
    return racer


def test_a_loser_hesitates_until_it_gets_a_run_that_the_winner_has_left(loser):
    assert [loser.answer(), loser.answer()] == [LATE, LATE]

    run_in("queued")
    assert [loser.answer(), loser.answer()] == [LATE, 0]
    assert len(loser.rig.launched) == 1


def test_further_notifications_do_not_put_the_poll_off(loser):
    ticks = iter(range(100))
    loser.on_tick = lambda: next(ticks, 0) and loser.wakeup.notify()

    assert loser.answer() == LATE


def test_a_freed_thread_does_not_hesitate(loser):
    loser.wakeup.notify()
    loser.wakeup.request()

    assert loser.poll() == 0


def test_the_runs_of_other_queues_are_no_lost_race(monkeypatch):
    racer = Racer(monkeypatch, queues=("mail",))

    for queue in ("mail", "default", "default", "mail"):
        run_in("queued", queue_name=queue)
        assert racer.answer() == 0


@pytest.mark.parametrize(
    ("limit", "options"),
    [
        ({"max_active": 1}, {}),
        ({"queue_limits": {"default": {"cap": 1}}}, {}),
        ({"share": "slots"}, {"threads": 2, "reserve": 1}),
    ],
    ids=["cap", "limited queue", "reserve"],
)
def test_runs_that_are_held_back_are_no_lost_race(monkeypatch, settings, limit, options):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "SHARE": limit.get("share", "starts")}
    Policy.objects.update(**limit)
    racer = Racer(monkeypatch, **options)

    for _ in range(5):
        run_in("queued")
        assert racer.answer() == 0
    assert len(racer.rig.launched) == 1
