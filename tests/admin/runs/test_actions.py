"""An action on all runs that match changes what the confirmation counted, and nothing else."""

from __future__ import annotations

import pytest
from django.contrib import admin
from django.db.models.functions import Now
from django.test import Client
from django.urls import resolve

from tenantfair.admin.base import counts
from tenantfair.admin.base.databases import admin_url
from tenantfair.admin.base.links import runs_query
from tenantfair.admin.base.mixins import MAX_CHOSEN
from tenantfair.admin.runs import listing, matching
from tenantfair.models import AuditEntry, Run
from tenantfair.runs import get
from tests.support.admin_pages import messages_of, page_of, person, runs_url
from tests.support.factories import STATES, policy_in_force, run_in

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def in_force():
    policy_in_force()


@pytest.fixture
def operator():
    return person("view_run", "cancel_run", "retry_run", name="operator")


def url(action, **filters):
    return admin_url(admin.site, f"tenantfair_run_{action}_matching", query=runs_query(**filters))


def states(*runs):
    return [get(run.run_id).state for run in runs]


def confirm(client, address):
    asked = page_of(client.get(address))
    return asked, client.post(address, asked.fields, follow=True)


def test_all_unfinished_runs_of_a_tenant_are_cancelled_and_recorded(operator):
    runs = [run_in(name) for name in STATES]
    other = run_in("queued", tenant_id="globex")

    asked, answered = confirm(operator, url("cancel", tenant="acme"))

    assert "6 runs will be cancelled. Tenant acme" in asked.text
    assert asked.forbidden == []
    assert messages_of(answered) == ["6 runs were cancelled."]
    assert states(*runs) == [name if name in {"completed", "failed"} else "cancelled" for name in STATES]
    assert states(other) == ["queued"]
    entry = AuditEntry.objects.get(action="cancel_many")
    assert (entry.actor, entry.scope_key, entry.after["changed"]) == ("operator", "acme", 6)


def test_every_filter_narrows_the_action(operator):
    error = [{"exception_class_path": "shop.Refused", "traceback": ""}]
    columns = {"task_path": "shop.pay", "queue_name": "mail", "errors": error, "finished_at": Now()}
    wanted = run_in("failed", **columns)
    changes = [
        {"task_path": "shop.ship"},
        {"queue_name": "default"},
        {"errors": []},
        {"finished_at": "2020-01-01T00:00Z"},
        {"tenant_id": None},
    ]
    others = [run_in("failed", **columns | change) for change in changes]
    filters = {"task": "shop.pay", "queue": "mail", "error": "shop.Refused", "period": "hour"}

    asked, _ = confirm(operator, url("retry", state="failed", tenant="acme", **filters))

    assert "State failed or poisoned Task shop.pay Queue mail Last error shop.Refused Since" in asked.text
    assert states(wanted, *others) == ["queued"] + ["failed"] * 5


def test_it_reaches_runs_that_the_list_does_not_show(operator, monkeypatch):
    monkeypatch.setattr(listing, "WINDOW", 5)
    monkeypatch.setattr(counts, "DEPTH", 5)
    first = run_in("queued")
    Run.objects.bulk_create(
        Run(tenant_id="acme", task_path=first.task_path, wake_at=first.wake_at) for _ in range(MAX_CHOSEN)
    )
    fields = {"action": "cancel_runs", "_selected_action": first.pk, "select_across": "1", "index": "0"}

    address = operator.post(runs_url("?state=due&p=1"), fields).headers["Location"]
    _, answered = confirm(operator, address)

    assert messages_of(answered) == ["401 runs were cancelled."]
    assert not Run.objects.exclude(status="cancelled").exists()


def test_runs_enqueued_or_failed_after_the_question_are_left_alone(operator):
    failed, queued, failing = run_in("failed"), run_in("scheduled"), run_in("queued")
    addresses = [url("retry", tenant="acme"), url("cancel", state="scheduled")]
    asked = [page_of(operator.get(address)) for address in addresses]
    newer = run_in("scheduled", enqueued_at=Now())
    Run.objects.filter(pk=failing.pk).update(status="failed", wake_at=None, finished_at=Now())

    for address, page in zip(addresses, asked, strict=True):
        operator.post(address, page.fields)

    assert states(failed, queued, failing, newer) == ["queued", "cancelled", "failed", "scheduled"]


def test_a_large_action_continues_with_the_same_runs(operator, monkeypatch):
    monkeypatch.setattr(matching, "RUNS_PER_REQUEST", 2)
    runs = [run_in("queued") for _ in range(3)]
    address = url("cancel", tenant="acme")

    _, halfway = confirm(operator, address)
    newer = run_in("queued", enqueued_at=Now())
    assert messages_of(halfway) == ["2 runs were cancelled."]
    assert "1 run will be cancelled." in page_of(halfway).text
    operator.post(address, page_of(halfway).fields)

    assert states(*runs, newer) == ["cancelled"] * 3 + ["queued"]


@pytest.mark.parametrize(
    "query", ["", "?task=&scope=&q=%20", "?p=2", "?state=busy", "?since=soon", "?state=due&status=failed"]
)
def test_no_filter_a_bad_one_or_an_unknown_one_is_refused(operator, query):
    run = run_in("queued")

    answered = operator.get(url("cancel") + query, follow=True)

    assert messages_of(answered)[0].endswith("Nothing was changed.")
    assert operator.post(url("cancel") + query).status_code == 400
    assert states(run) == ["queued"]


def test_a_confirmation_holds_only_for_its_own_action_and_filters(operator):
    run = run_in("poisoned")
    fields = page_of(operator.get(url("retry", tenant="acme"))).fields

    for address in (url("cancel", tenant="acme"), url("retry", state="failed")):
        assert operator.post(address, fields).status_code == 400
    assert states(run) == ["poisoned"]


@pytest.mark.parametrize(
    ("query", "offered"),
    [
        ("", []),
        ("?scope=acme", ["cancel", "retry"]),
        ("?state=failed", ["retry"]),
        ("?state=due", ["cancel"]),
        ("?state=completed", []),
        ("?scope=nobody", []),
    ],
)
def test_a_list_offers_what_its_runs_allow(operator, query, offered):
    for name in STATES:
        run_in(name)

    links = page_of(operator.get(runs_url(query))).links

    assert [link for link in links if "-matching" in link] == [url(action) + query for action in offered]


@pytest.mark.parametrize("permissions", [("view_run", "retry_run"), ("cancel_run",), ("change_run",)])
def test_it_needs_the_permissions_to_view_and_to_act(operator, permissions):
    run = run_in("queued")
    address = url("cancel", tenant="acme")
    fields = page_of(operator.get(address)).fields
    staff = person(*permissions)

    assert staff.get(address).status_code == staff.post(address, fields).status_code == 403
    assert "cancel-matching" not in staff.get(runs_url("?scope=acme")).content.decode()
    assert states(run) == ["queued"]


def test_it_needs_a_token_against_forgery(operator):
    address = url("cancel", tenant="acme")
    client = Client(enforce_csrf_checks=True)
    client.cookies = operator.cookies

    position = page_of(client.get(address)).fields["position"]

    assert client.post(address, {"position": position}).status_code == 403


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_count_and_change_only_their_runs(operator):
    own, other = run_in("failed"), run_in("failed", tenant_id="globex")

    asked, _ = confirm(operator, runs_url("retry-matching/?state=failed"))

    assert "1 run will be queued again." in asked.text
    assert states(own, other) == ["queued", "failed"]


def test_batches_commit_by_themselves_under_atomic_requests():
    assert "default" in resolve(url("cancel")).func._non_atomic_requests


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_write_nothing_into_the_history_of_another_tenant(operator):
    run_in("queued", tenant_id="globex")

    for tenant in ("globex", "nobody"):
        answered = operator.get(f"/admin/tenantfair/run/cancel-matching/?scope={tenant}", follow=True)
        assert messages_of(answered) == ["You can see no run of this tenant. Nothing was changed."]

    run_in("queued")
    asked = page_of(operator.get(address := "/admin/tenantfair/run/cancel-matching/?scope=acme"))
    Run.objects.filter(tenant_id="acme").delete()
    operator.post(address, asked.fields)
    assert not AuditEntry.objects.filter(action="cancel_many")
