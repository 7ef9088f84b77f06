"""Each page names its database, and nothing that is done on it reaches another."""

import re
from types import SimpleNamespace
from urllib.parse import urljoin, urlsplit

import pytest
from django.contrib.admin.models import LogEntry
from django.db import OperationalError
from django.urls import reverse

from tenantfair import policy, runs
from tenantfair.admin.base import databases as admin_databases
from tenantfair.models import Partition, PeriodicTask, Run, WorkerStatus
from tests.support.admin_pages import (
    Page,
    act_on_tenants,
    is_missing,
    messages_of,
    page_of,
    person,
    run_url,
    runs_url,
    versions_at,
)
from tests.support.db.many_databases import EAST, PLACED, down
from tests.support.tasks import add

ON_EAST = f"?database={EAST}"
NIGHTLY = {"name": "nightly", "task": "tests.support.tasks.add", "args": "[1]", "every": 60, "missed": "once"}


def url(name, *args):
    return reverse(f"admin:tenantfair_{name}", args=args)


def database_shown(response):
    return re.search(r'<strong aria-current="true">(\w+)<', response.content.decode())[1]


def cancelled_on():
    return [alias for alias in ("default", EAST) if Run.objects.using(alias).get().status == "cancelled"]


@pytest.fixture(autouse=True)
def twins(east):
    """A run on each database, with the same primary key."""
    for alias, tenant in (("default", "acme"), (east, "emca")):
        runs.enqueue(add, args=[1], tenant_id=tenant)
        Run.objects.using(alias).update(id=7)


@pytest.mark.slow
def test_every_link_of_a_database_stays_on_it(admin_client):
    WorkerStatus.objects.using(EAST).create(worker_id="w", host="box", pid=1, version="1", threads=4)
    admin_client.post(url("periodictask_add"), {**NIGHTLY, "tenant": "emca"}, follow=True)
    PeriodicTask.objects.using(EAST).update(id=7)
    todo, seen = [(url("dashboard_changelist") + ON_EAST, "")], set()
    while todo:
        address, referrer = todo.pop()
        parts = urlsplit(address)
        kind = (parts.path, "database=" in parts.query, "_changelist" in parts.query)
        if kind in seen or not re.match(r"/admin/tenantfair/\w", address) or "=default" in address:
            continue
        seen.add(kind)
        # Only Django's own breadcrumbs and menus may depend on the referrer.
        is_named = EAST in address.replace("_5F", "_")
        assert is_named or re.search(
            r"tenantfair/\w+/(add/|(emca|1)/change/|(?<=task/)7/change/)?$", address
        ), (
            address,
            referrer,
        )
        response = admin_client.get(address, follow=True, headers={} if is_named else {"referer": referrer})
        page = page_of(response)
        assert database_shown(response) == EAST, (address, referrer)
        assert "acme" not in page.text
        assert not page.forbidden
        here = urljoin(address, response.redirect_chain[-1][0]) if response.redirect_chain else address
        for action in re.findall(r'<form[^>]* action="([^"]+)"', response.content.decode()):
            assert EAST in action or "logout" in action, (here, action)
        todo += [(urljoin(here, link), here) for link in page.links if not link.startswith("#")]

    paths = {path for path, *_ in seen}
    assert paths >= {run_url(7), url("run_history", 7), url("partition_remove", "emca")}
    assert paths >= {url("run_cancel_matching"), url("periodictask_delete", 7), url("lease_changelist")}


def test_an_action_changes_the_run_of_its_database_and_is_logged_for_it(admin_client):
    form = {"action": "cancel_runs", "_selected_action": 7, "post": "yes"}

    assert admin_client.post(runs_url(), form, headers={"referer": runs_url(ON_EAST)}).status_code == 400
    assert admin_client.post(runs_url("?database=west"), form).status_code == 404
    assert cancelled_on() == []
    assert admin_client.post(runs_url(ON_EAST), form).url == runs_url(ON_EAST)

    assert cancelled_on() == [EAST]
    assert admin_client.get(LogEntry.objects.get().get_admin_url()).url == run_url(7) + ON_EAST
    assert "Cancelled." in page_of(admin_client.get(url("run_history", 7) + ON_EAST)).text
    assert "Cancelled." not in page_of(admin_client.get(url("run_history", 7))).text


def test_a_confirmation_for_all_that_match_holds_for_one_database(admin_client):
    address = url("run_cancel_matching") + "?state=queued"
    position = page_of(admin_client.get(f"{address}&database={EAST}")).fields["position"]

    assert admin_client.post(address, {"position": position}).status_code == 400
    admin_client.post(f"{address}&database={EAST}", {"position": position})

    assert cancelled_on() == [EAST]


def test_the_policy_and_a_tenant_change_on_the_database_shown(admin_client):
    version = policy.get_default(using=EAST).version
    form = {
        "max_active": 9,
        "scan_budget": 64,
        "expected_version": version,
    }
    admin_client.post(url("policy_change", 1) + ON_EAST, form)
    admin_client.post(url("policy_change", 1) + ON_EAST, form | {"_pause": ""})

    assert [(one.cap, one.paused) for one in (policy.get_default(), policy.get_default(using=EAST))] == [
        (3, False),
        (9, True),
    ]
    assert "are paused" in page_of(admin_client.get(runs_url(ON_EAST))).text
    assert "are paused" not in page_of(admin_client.get(runs_url())).text

    # A tenant that the map puts elsewhere, as during a move.
    PLACED["emca"] = "default"
    address = url("partition_change", "emca") + ON_EAST
    form = {
        "max_active": 2,
        "weight": 5,
        "expected_version": Partition.objects.using(EAST).get().partition_version,
    }
    assert (
        "is on the database default" in page_of(admin_client.post(address, {**form, "parent": "acme"})).text
    )
    admin_client.post(address, form)
    act_on_tenants(admin_client, "pause_scopes", "emca", query=ON_EAST)
    assert Partition.objects.using(EAST).values_list("max_active", "weight", "paused").get() == (2, 5, True)
    assert not Partition.objects.filter(pk="emca").exists()


def test_a_new_row_is_saved_on_its_tenants_database(admin_client, django_db_blocker):
    # A new tenant's row is made on a second connection, which Django's test case refuses for this alias.
    with django_db_blocker.unblock():
        saved = admin_client.post(
            url("partition_add") + "?database=default", {"tenant": "edge", "max_active": 2}
        )
    assert database_shown(admin_client.get(saved.url)) == EAST
    assert Partition.objects.using(EAST).get(pk="edge").max_active == 2
    PLACED["lost"] = "west"
    refused = admin_client.post(url("partition_add"), {"tenant": "lost", "max_active": 2})
    assert "no known database" in page_of(refused).text

    for tenant, query in (("acme", ON_EAST), ("emca", "")):
        admin_client.post(url("periodictask_add") + query, {**NIGHTLY, "tenant": tenant})
    for alias in ("default", EAST):
        PeriodicTask.objects.using(alias).update(id=7)
    shown = versions_at(admin_client, url("periodictask_change", 7) + ON_EAST)
    moved = admin_client.post(url("periodictask_change", 7) + ON_EAST, {**NIGHTLY, **shown, "tenant": "acme"})
    assert "is on the database default" in page_of(moved).text
    deletion = url("periodictask_delete", 7) + ON_EAST
    admin_client.post(deletion, page_of(admin_client.get(deletion)).fields)
    assert PeriodicTask.objects.get().tenant == "acme"
    assert not PeriodicTask.objects.using(EAST).exists()


@pytest.mark.slow
def test_a_search_leads_to_the_database_that_has_the_result(admin_client):
    run_id = str(Run.objects.using(EAST).get().run_id)
    tenants = url("partition_changelist")
    searches = [runs_url(f"?q={run_id}"), runs_url(f"?q={run_id[-8:]}"), runs_url("?scope=emca")]
    searches.append(url("dashboard_changelist") + "?tenant=emca")
    for address in [*searches, f"{tenants}?q=emca", url("partition_change", "emca")]:
        response = admin_client.get(address, follow=True)
        assert database_shown(response) == EAST, address
        assert "emca" in page_of(response).text

    policy.put_override("acme2", 1, using=EAST)
    assert f"also has results on {EAST}" in page_of(admin_client.get(f"{tenants}?q=acme")).text
    for term in ("nobody", "%00"):
        assert database_shown(admin_client.get(runs_url(f"?q={term}"), follow=True)) == "default"


@pytest.mark.slow
def test_a_database_that_is_down_is_named_and_breaks_no_other_page(admin_client):
    policy.pause_domain(using=EAST)
    text = page_of(admin_client.get(url("dashboard_changelist"))).text
    assert f"{EAST}: All tenants are paused" in text
    assert f"default up 1 0 1 0 0 0 1 {EAST} up 1 0 1 0 0 0 1 " in text

    with down(EAST):
        text = page_of(admin_client.get(url("dashboard_changelist"))).text
        searched = admin_client.get(url("partition_changelist") + "?q=acme")
        own = admin_client.get(runs_url(ON_EAST))

    assert f"{EAST}: This database does not answer." in text
    assert f"{EAST} down - - - - - - 1" in text
    assert messages_of(searched) == [f"The database {EAST} does not answer, and was not searched."]
    assert (own.status_code, database_shown(own)) == (503, EAST)
    assert runs_url("?database=default") in Page(own.content.decode()).links


def test_a_silent_database_is_not_waited_for_again(monkeypatch):
    now, asked = [0.0], []
    monkeypatch.setattr("tenantfair.databases._silent_until", {})
    monkeypatch.setattr("tenantfair.databases.time", SimpleNamespace(monotonic=lambda: now[0]))

    def time_out():
        asked.append(now[0])
        now[0] += 3
        raise OperationalError

    assert admin_databases.on_others(time_out) == admin_databases.on_others(time_out) == {EAST: None}
    now[0] += 30
    assert admin_databases.on_others(admin_databases.current_alias) == {EAST: EAST}
    assert asked == [0]


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_stay_limited_on_each_database():
    client = person("view_run", "view_partition", "cancel_run")
    hidden = Run.objects.using(EAST).get()

    for address in (
        runs_url(ON_EAST),
        url("partition_changelist") + ON_EAST,
        runs_url(f"?q={hidden.run_id}"),
    ):
        text = page_of(client.get(address)).text
        assert "emca" not in text
        assert "also has results" not in text
    assert f"{EAST} up 0 0 0 0 0" in page_of(client.get(url("dashboard_changelist"))).text
    assert is_missing(client.get(run_url(7) + ON_EAST))
    client.post(runs_url(ON_EAST), {"action": "cancel_runs", "_selected_action": 7, "post": "yes"})
    assert cancelled_on() == []
