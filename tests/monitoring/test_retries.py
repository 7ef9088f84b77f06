"""A run is retrying from an attempt that went wrong until its next one starts."""

from datetime import timedelta

import pytest

from tenantfair import runs
from tenantfair.models import Run
from tenantfair.monitoring import Count, retries
from tenantfair.monitoring.retries import read_retries
from tenantfair.runs.states import WORD_EXPRESSION
from tests.support.factories import STATES, claimed_lease, run_in

pytestmark = pytest.mark.django_db

ERROR = {"exception_class_path": "builtins.ValueError", "traceback": "ValueError: no"}


@pytest.mark.parametrize(
    ("outcome", "word", "not_importable"),
    [
        (lambda lease: runs.Retry(lease, ERROR, timedelta(hours=1)), "retrying", 0),
        (lambda lease: runs.Retry(lease, ERROR, timedelta(0)), "retrying", 0),
        (lambda lease: runs.Crashed(lease, ERROR), "retrying", 0),
        (lambda lease: runs.Abandoned(lease, "no such module"), "retrying", 1),
        (lambda lease: runs.Abandoned(lease, "wrong arguments", "builtins.TypeError"), "retrying", 0),
        (lambda lease: runs.Snoozed(lease, delay=timedelta(hours=1)), "scheduled", 0),
        (runs.Yielded, "due", 0),
        (lambda lease: runs.Released(lease, started=True), "due", 0),
        (runs.Waiting, "waiting", 0),
    ],
)
def test_the_outcome_decides(outcome, word, not_importable):
    runs.finish([outcome(claimed_lease())])

    found = read_retries(Run.objects.all())

    assert Run.objects.values_list(WORD_EXPRESSION, flat=True).get() == word
    assert found.count == Count(word == "retrying")
    assert found.not_importable.total() == not_importable


def test_they_are_counted_by_task_and_tenant():
    for state in STATES:
        run_in(state, failures=1, task_path="shop.pay")
    run_in("queued", failures=1, tenant_id=None, task_path="shop.ship")
    run_in("queued")

    everyone = read_retries(Run.objects.all())

    assert everyone.by_task == {"shop.pay": 2, "shop.ship": 1}
    assert everyone.count == Count(3)
    assert read_retries(Run.objects.all(), "").count == Count(1)
    assert read_retries(Run.objects.filter(tenant_id="acme")).count == Count(2)
    assert read_retries(Run.objects.none()).count == Count(0)


def test_behind_a_long_backlog_the_count_is_a_lower_bound(monkeypatch):
    monkeypatch.setattr(retries, "WINDOW", 2)
    run_in("scheduled", failures=1)
    for failures in (0, 0, 0, 1):
        run_in("queued", failures=failures)

    assert read_retries(Run.objects.all()).count == Count(1, "at_least")


def test_the_runs_that_the_banner_names_are_counted_behind_any_backlog(monkeypatch):
    monkeypatch.setattr(retries, "WINDOW", 2)
    run_in("scheduled", failures=4)
    run_in("claimed", failures=4)
    for failures in (0, 0, 0, 4):
        run_in("queued", failures=failures)
    run_in("queued", claim_abandons=1, tenant_id="globex")

    assert read_retries(Run.objects.all()).count == Count(3, "at_least")
    assert read_retries(Run.objects.all(), "globex").count == Count(1)
    assert read_retries(Run.objects.all(), "acme").count == Count(2, "at_least")
