"""What `context.progress()` accepts, and what a task sees of it in `testing.drain()`."""

from decimal import Decimal
from fractions import Fraction

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext
from django.utils.translation import gettext_lazy

from tenantfair import runs, testing
from tenantfair.compat import task
from tenantfair.exceptions import InvalidRun
from tenantfair.runs.attempts.progress import checked
from tests.support.factories import run_in


@task(takes_context=True)
def count(context, other):
    def seen(run_id):
        status = runs.status(run_id, tenant_id="acme")
        return [status.done, status.total, status.message]

    before = seen(context.run_id)
    with CaptureQueriesContext(connection) as queries:
        for done in range(1001):
            context.progress(done, 1000, message="booking")
    return [len(queries), before, seen(context.run_id), seen(other)]


@pytest.mark.django_db
def test_a_task_reports_without_a_query_and_sees_its_own_report():
    other = run_in("claimed", tenant_id="acme").run_id
    run_id = runs.enqueue(count, args=[str(other)], tenant_id="acme")
    testing.drain()

    assert runs.get(run_id).result == [0, [0, None, ""], [1000, 1000, "booking"], [0, None, ""]]
    assert runs.status(run_id, tenant_id="acme") == runs.Status(
        id=run_id, state="completed", done=1000, total=1000, message="booking"
    )


@pytest.mark.parametrize(
    "number", [-1, -0.5, 2**63, float("nan"), float("inf"), Decimal("NaN"), 1j, True, "3"]
)
def test_a_count_is_a_number_that_can_be_stored(number):
    for done, total in [(number, None), (1, number)]:
        with pytest.raises(InvalidRun):
            checked(done, total, "")


@pytest.mark.parametrize("number", [12.5, 12.0, Decimal("12.9"), Fraction(25, 2)])
def test_a_fraction_is_rounded_down(number):
    assert repr(checked(number, number, "")[:2]) == "(12, 12)"


def test_a_total_may_be_an_estimate():
    assert checked(11, 10, "")[:3] == (11, 10, "")


def test_a_message_is_mended_and_never_shown_in_an_error():
    assert checked(0, 0, "é" * 10_000).message == "é" * 200
    assert checked(0, 0, "a\0b\ud800").message == "a\N{REPLACEMENT CHARACTER}b?"
    assert checked(0, 0, gettext_lazy("state")).message == "state"
    with pytest.raises(InvalidRun, match=r"^message is a string, not bytes$"):
        checked(0, 0, b"secret")
