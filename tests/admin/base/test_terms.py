"""A search or a filter that is too long is refused before it reaches the database."""

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from tenantfair import runs
from tenantfair.admin.base.terms import MAX_CHARACTERS, MAX_WORDS
from tests.support.admin_pages import messages_of
from tests.support.factories import run_in

pytestmark = pytest.mark.django_db

RUNS = "/admin/tenantfair/run/"
REFUSAL = "A search or a filter can have at most 128 words and 1000 characters."


@pytest.mark.parametrize("term", ["zq " * (MAX_WORDS + 1), "zq" * MAX_CHARACTERS], ids=["words", "length"])
@pytest.mark.parametrize(
    ("page", "name"),
    [("run", "q"), ("run", "task"), ("run", "error"), ("partition", "q"), ("periodictask", "q")],
)
def test_a_long_term_is_refused(admin_client, page, name, term):
    with CaptureQueriesContext(connection) as queries:
        response = admin_client.get(f"/admin/tenantfair/{page}/", {name: term}, follow=True)

    assert REFUSAL in messages_of(response)
    assert not any(
        "zq zq" in query["sql"] or "zqzq" in query["sql"] or "%zq%" in query["sql"] for query in queries
    )


def test_a_search_at_both_limits_finds_its_run(admin_client):
    run = run_in("queued", tenant_id="acme")

    response = admin_client.get(RUNS, {"q": ("acme " * MAX_WORDS).ljust(MAX_CHARACTERS)})

    assert [row.pk for row in response.context["cl"].result_list] == [run.pk]


def test_an_action_is_not_applied_to_the_wider_list(admin_client):
    run = run_in("queued")
    form = {"action": "cancel_runs", "select_across": "1", "_selected_action": run.pk, "post": "yes"}

    response = admin_client.post(f"{RUNS}?state=due&q={'zq' * MAX_CHARACTERS}", form)

    assert (response.url, runs.get(run.run_id).state) == (f"{RUNS}?state=due", "queued")
