"""Another result backend learns of the ends that no task sees."""

from datetime import timedelta

import pytest
from celery import chain, chord
from celery.exceptions import ChordError, WorkerLostError
from django.db.models.functions import Now

from tenantfair import leases, policy, runs
from tenantfair.claim import claim_due
from tenantfair.contrib.celery import ends
from tenantfair.models import Run
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.contrib.celery import stored
from tests.contrib.celery.stored import calls, echo, stored_project, total  # noqa: F401
from tests.contrib.celery.test_backend import poison

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def other_backend(stored_project, tmp_path):  # noqa: F811
    stored.configure(result_backend=f"file://{tmp_path}")


@pytest.mark.parametrize("end", [runs.cancel, poison])
@pytest.mark.parametrize("member", [echo.si(1), chain(echo.si(1), echo.si(1))], ids=["task", "chain"])
def test_a_cancelled_or_poisoned_member_fails_its_chord(member, end):
    result = chord([member.clone(), echo.si(2)], total.s())()
    end(Run.objects.filter(task_path="celery:echo").earliest("pk").run_id)
    drain(now=timedelta(seconds=5))
    assert isinstance(result.result, ChordError)
    assert not Run.objects.filter(finished_at=None, poisoned_at=None).exists()


def poison_in_worker(result):
    Run.objects.filter(run_id=result.id).update(claim_attempts=100)
    for _ in ("poisons", "announces"):
        Worker(concurrency=1, interval=0.05, until_idle=True).run()


def poison_in_drain(result):
    Run.objects.filter(run_id=result.id).update(claim_attempts=100)
    drain()


def poison_in_reap(result):
    policy.synchronize()
    policy.put_reaper(enabled=True, dry_run_only=False)
    claim_due(1)
    Run.objects.filter(run_id=result.id).update(claim_attempts=100, claimed_at=Now() - timedelta(hours=1))
    assert leases.reap("operator").dead_lettered == 1
    drain()


def test_a_failed_announcement_does_not_hide_the_next_poisoned_run(monkeypatch, caplog):
    monkeypatch.setattr(ends, "note_poisoned", lambda *_: 1 / 0)
    for number in range(2):
        echo.delay(number)
    Run.objects.update(claim_attempts=100)
    drain()
    errors = [each.event for each in caplog.records if each.levelname == "ERROR"]
    assert errors == ["run_poisoned", "receiver_left"] * 2


@pytest.mark.parametrize("poison_it", [poison_in_worker, poison_in_drain, poison_in_reap])
def test_a_poisoned_run_is_announced(poison_it):
    last = chain(echo.s(1), echo.s())()
    poison_it(last.parent)
    assert runs.get(last.parent.id).state == "poisoned"
    assert [type(each.result) for each in (last.parent, last)] == [WorkerLostError] * 2


@pytest.mark.slow
def test_an_operators_retry_of_a_poisoned_run_does_not_expire():
    result = echo.apply_async([1], expires=-1)
    poison_in_worker(result)
    runs.retry(result.id)
    drain()
    assert calls == [("acme", 1)]
