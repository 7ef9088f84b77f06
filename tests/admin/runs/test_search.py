"""One box finds runs by task, tenant, error and id, and by their arguments for those who may see them."""

import secrets
from urllib.parse import urlencode
from uuid import UUID

import pytest

from tenantfair import runs
from tenantfair.admin.runs import listing
from tenantfair.models import AuditEntry, Run
from tests.support.admin_pages import is_missing, page_of, person, run_url, runs_url
from tests.support.factories import STATES, policy_in_force, run_in
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db

ORDER = "7d444840-9dc0-11d1-b245-5ffdce74fad2"
TIMEOUT = [{"exception_class_path": "builtins.TimeoutError", "traceback": "TimeoutError: bank is slow"}]
WANTED = {
    "run_id": UUID(int=0xABCDEF12),
    "tenant_id": "Öko AG",
    "task_path": "shop.tasks.sync_bank",
    "args": [ORDER, "Müller", 'a"b', "50%"],
    "kwargs": {"invoice": 4711},
    "errors": TIMEOUT,
}


@pytest.fixture
def reader():
    return person("view_run", name="reader")


@pytest.fixture
def trusted():
    return person("view_run", "view_payload", "cancel_run", name="trusted")


def show(client, **query):
    return client.get(runs_url(f"?{urlencode(query)}"))


def found(client, **query):
    return list(show(client, **query).context["cl"].result_list)


@pytest.mark.slow
def test_payloads_are_searched_only_for_those_who_may_see_them(reader, trusted):
    wanted, _ = run_in("failed", **WANTED), run_in("failed")

    for term in ("sync_bank", "SYNC", "Öko AG", "TimeoutError", "sync timeout", "…abcdef12", wanted.run_id):
        assert found(reader, q=term) == found(trusted, q=term) == [wanted], term
    for term in ("invoice 4711", ORDER, "Müller", 'a"b', "50%", "bank is slow"):
        assert (found(reader, q=term), found(trusted, q=term)) == ([], [wanted]), term
    for term in ("invoice 4712", "5%0", "sync_b_nk"):
        assert found(trusted, q=term) == [], term


def test_it_finds_runs_of_every_state_and_keeps_to_the_other_filters(trusted):
    made = {state: run_in(state, args=[4711]) for state in STATES}

    assert found(trusted, q="4711") == list(made.values())[::-1]
    for state, run in made.items():
        assert found(trusted, q="4711", state=state) == [run]


def test_it_says_when_a_bound_cut_it_short(reader, trusted, monkeypatch):
    run_in("queued", args=["needle", secrets.token_hex(3_000)])
    too_large = "The arguments of 1 run are too large, and were not searched."

    assert too_large in page_of(show(trusted, q="needle")).text
    assert too_large not in page_of(show(reader, q="needle")).text
    assert too_large not in page_of(show(trusted, q="needle", queue="other")).text
    assert "may be incomplete" not in page_of(show(trusted, q="needle")).text
    run_in("queued")
    monkeypatch.setattr(listing, "WINDOW", 1)
    assert "may be incomplete" in page_of(show(trusted, q="needle")).text


@pytest.mark.parametrize("state", ["failed", "failed_or_poisoned", None])
def test_the_filters_take_short_names(reader, state):
    wanted = run_in("failed", **WANTED)
    run_in("failed", task_path="shop.tasks.resync_bank")
    query = {"state": state} if state else {}

    assert found(reader, task="sync_bank", **query) == [wanted]
    assert found(reader, error="TimeoutError", **query) == [wanted]
    assert found(reader, task="tasks.sync_bank", **query) == found(reader, error="Error", **query) == []


def test_an_action_on_a_search_keeps_to_the_permission_and_records_no_word(trusted):
    policy_in_force()
    wanted, _ = run_in("queued", **WANTED), run_in("queued")
    address = runs_url("cancel-matching/?q=4711")

    assert "0 runs will be cancelled" in page_of(person("view_run", "cancel_run").get(address)).text
    trusted.post(address, page_of(trusted.get(address)).fields)

    assert list(Run.objects.filter(status="cancelled")) == [wanted]
    assert AuditEntry.objects.get(action="cancel_many", scope_key=None).before == {"search": True}


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_find_nothing_of_other_tenants(trusted):
    hidden = run_in("queued", **WANTED)

    assert found(trusted, q="4711") == found(trusted, q=hidden.run_id) == []
    assert is_missing(trusted.get(run_url(hidden.run_id)))


def test_a_run_id_in_the_address_leads_to_the_run(reader):
    run = run_in("queued")

    assert reader.get(runs_url(f"{run.run_id}/"), follow=True).context["original"] == run
    assert reader.get(run_url(ORDER)).url == runs_url()
    assert person(name="nobody").get(run_url(run.run_id)).status_code == 403


@pytest.mark.django_db(transaction=True)
def test_a_search_and_an_id_lead_to_the_database_that_has_the_run(east, trusted):
    run_id = runs.enqueue(echo, args=[4711], tenant_id="emca")

    listed = trusted.get(runs_url("?q=4711"), follow=True).context["cl"].result_list

    assert [run.run_id for run in listed] == [run_id]
    assert trusted.get(run_url(run_id), follow=True).context["original"].run_id == run_id
