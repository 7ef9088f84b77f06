"""Two operators open a page before either saves. Neither loses a change, or what was typed."""

import re
from datetime import timedelta

import pytest
from django.contrib import admin

from tenantfair import audit, claim, policy, runs
from tenantfair.models import AuditEntry, Partition, PeriodicTask
from tests.support.admin_pages import (
    POLICY_URL,
    act_on_tenants,
    is_missing,
    messages_of,
    page_of,
    partition_url,
    partitions_url,
    person,
    versions_at,
)
from tests.support.factories import policy_in_force, run_in

pytestmark = pytest.mark.django_db(transaction=True)

ACME = partition_url("acme")
PERIODIC = "/admin/tenantfair/periodictask/"
RIGHTS = ("override_cap", "change_policy", "view_queue", "remove_tenant", "view_auditentry")
RIGHTS += ("view_task", "view_run", "add_periodictask", "change_periodictask", "delete_periodictask")
SCHEDULE = {"tenant": "acme", "name": "sum", "task": "tests.support.tasks.add", "every": 60, "missed": "skip"}


@pytest.fixture
def ada():
    policy_in_force()
    run_in("queued")
    return person(*RIGHTS, name="ada")


@pytest.fixture
def bob():
    return person(*RIGHTS, name="bob")


def pause():
    found = policy.inspect("acme")
    return found.paused, found.paused_until


@pytest.mark.parametrize("is_fresh", [False, True])
@pytest.mark.parametrize("url", [ACME, partitions_url()])
def test_a_short_pause_does_not_end_one_without_an_end(ada, bob, url, is_fresh):
    shown = versions_at(bob, url)
    act_on_tenants(ada, "pause_scopes", "acme", reason="fraud")
    fields = {"action": "pause_scopes", "_selected_action": "acme", "_pause": "1", "weight": 1}

    answer = bob.post(
        url, fields | (versions_at(bob, url) if is_fresh else shown) | {"pause_for": "15s"}, follow=True
    )

    assert "To shorten it, resume first" in answer.text
    assert pause() == (True, None)
    assert "by ada. Reason: fraud" in page_of(bob.get(ACME)).text


def test_a_pause_that_the_list_did_not_show_is_resumed_only_after_a_question(ada, bob):
    shown = versions_at(ada, partitions_url())
    act_on_tenants(bob, "pause_scopes", "acme")

    asked = page_of(
        ada.post(partitions_url(), {"action": "resume_scopes", "_selected_action": "acme"} | shown)
    )

    assert "it is now paused" in asked.text
    assert pause() == (True, None)
    ada.post(partitions_url(), asked.fields)
    assert pause() == (False, None)


QUEUES, TASKS = "/admin/tenantfair/queue/", "/admin/tenantfair/task/"
IS_PAUSED = {
    ACME: lambda: policy.inspect("acme").paused,
    POLICY_URL: lambda: policy.get_default().paused,
    QUEUES: lambda: bool(policy.get_default().paused_queues),
    TASKS: lambda: bool(policy.get_default().paused_tasks),
}


def opened(client, url):
    fields = page_of(client.get(url)).fields
    return {name: values[0] for name, values in fields.items() if not name.startswith("_")}


@pytest.mark.parametrize("url", IS_PAUSED)
def test_a_second_pause_without_a_reason_outlasts_the_first_operators_older_resume(ada, bob, url):
    bobs = opened(bob, url) | {"_pause": ""}
    ada.post(url, opened(ada, url) | {"_pause": "", "reason": "maintenance"})
    adas = opened(ada, url)
    bob.post(url, bobs)
    bob.post(url, bobs)

    refused = ada.post(url, adas | {"_resume": ""}, follow=True)

    assert "changed in the meantime" in refused.text
    assert IS_PAUSED[url]()
    assert "by ada. Also paused by bob. Reason: maintenance" in page_of(ada.get(url)).text
    assert AuditEntry.objects.get(action="pause_again").actor == "bob"


@pytest.mark.parametrize("url", IS_PAUSED)
def test_a_pause_is_accepted_from_a_page_that_is_older_than_a_resume(ada, bob, url):
    ada.post(url, opened(ada, url) | {"_pause": ""})
    bobs = opened(bob, url)
    ada.post(url, opened(ada, url) | {"_resume": ""})
    assert not IS_PAUSED[url]()

    assert bob.post(url, bobs | {"_pause": ""}).status_code == 302
    assert IS_PAUSED[url]()


@pytest.mark.parametrize("is_in_code", [False, True])
@pytest.mark.parametrize("url", [ACME, QUEUES])
def test_whoever_takes_the_end_from_a_pause_is_named(ada, bob, url, is_in_code):
    ada.post(url, opened(ada, url) | {"_pause": "", "pause_for": "1h"})

    if is_in_code:
        with audit.acting_as("bob"):
            policy.pause("acme") if url == ACME else policy.pause_queue("default")
    else:
        bob.post(url, opened(bob, url) | {"_pause": ""})

    assert "by ada. Also paused by bob." in page_of(ada.get(url)).text


def test_new_arguments_do_not_enable_a_periodic_task_that_was_disabled_meanwhile(ada, bob):
    ada.post(PERIODIC + "add/", SCHEDULE | {"args": "[1, 2]", "enabled": "on"})
    url = f"{PERIODIC}{PeriodicTask.objects.get().pk}/change/"
    form = SCHEDULE | versions_at(bob, url)
    ada.post(url, form | {"args": "[1, 2]"})

    refused = bob.post(url, form | {"args": "[31, 42]", "enabled": "on"})

    assert "changed in the meantime" in refused.text
    assert refused.context["adminform"].form["args"].value() == "[31, 42]"
    assert PeriodicTask.objects.values_list("enabled", "args").get() == (False, [1, 2])


def test_a_periodic_task_that_was_deleted_meanwhile_keeps_what_was_typed(ada, bob):
    ada.post(PERIODIC + "add/", SCHEDULE | {"args": "[1, 2]"})
    url = f"{PERIODIC}{PeriodicTask.objects.get().pk}/change/"
    form = SCHEDULE | versions_at(bob, url) | {"args": "[31, 42]"}
    PeriodicTask.objects.all().delete()

    refused = bob.post(url, form, follow=True)

    assert "deleted in the meantime" in refused.text
    assert "[31, 42]" in refused.text
    assert not PeriodicTask.objects.exists()


def test_a_list_with_editable_columns_saves_unless_a_row_was_changed_meanwhile(ada, bob, monkeypatch):
    monkeypatch.setattr(admin.site.get_model_admin(PeriodicTask), "list_editable", ["enabled"])
    row = PeriodicTask.objects.create(**SCHEDULE, args=[1, 2])
    shown = page_of(bob.get(PERIODIC)).fields | {"_save": "1"}

    ada.post(PERIODIC, shown | {"form-0-enabled": []})
    refused = bob.post(PERIODIC, shown | {"form-0-enabled": "on"})

    assert "it is now enabled: no" in refused.text
    row.refresh_from_db()
    assert not row.enabled


def test_a_periodic_task_can_be_saved_as_a_new_one(ada):
    url = f"{PERIODIC}{PeriodicTask.objects.create(**SCHEDULE, args=[1, 2]).pk}/change/"

    ada.post(url, SCHEDULE | versions_at(ada, url) | {"name": "copy", "args": "[3, 4]", "_saveasnew": "1"})

    assert dict(PeriodicTask.objects.values_list("name", "args")) == {"sum": [1, 2], "copy": [3, 4]}


def test_a_deletion_in_a_popup_closes_it(ada):
    url = f"{PERIODIC}{PeriodicTask.objects.create(**SCHEDULE).pk}/delete/?_popup=1"

    answer = ada.post(url, page_of(ada.get(url)).fields)

    assert b"data-popup-response" in answer.content
    assert not PeriodicTask.objects.exists()


def test_a_queues_rate_does_not_remove_a_cap_that_was_set_meanwhile(ada, bob):
    url = "/admin/tenantfair/queue/?limit=llm"
    shown = versions_at(bob, url)
    ada.post(url, shown | {"cap": 20})

    refused = page_of(bob.post(url, shown | {"rate": "5/s"}))

    assert "it is now Cap 20" in refused.text
    assert refused.fields["rate"] == ["5/s"]
    assert policy.get_default().queue_limits["llm"].cap == 20


def test_a_removal_that_is_stopped_leaves_the_periodic_tasks_disabled_and_is_recorded_as_begun(ada):
    assert claim.claim_due(1).leases
    run_in("queued")
    PeriodicTask.objects.create(**SCHEDULE)

    assert not runs.remove_tenant("acme", timeout=timedelta(0)).removed
    act_on_tenants(ada, "resume_scopes", "acme")

    assert not PeriodicTask.objects.get().enabled
    history = ada.get("/admin/tenantfair/auditentry/").text.lower()
    assert "began to remove the tenant" in history
    assert "removed the tenant" not in history.partition('id="result_list"')[2]


def test_a_mistake_keeps_what_was_typed_and_a_pause_says_that_it_has_not_saved_the_cap(ada):
    typed = versions_at(ada, ACME) | {"weight": 1, "max_active": 4, "reason": "unpaid"}

    for mistake in ({"_save": ""}, {"_pause": "", "pause_for": "soon"}):
        fields = page_of(ada.post(ACME, typed | mistake)).fields
        assert (fields["max_active"], fields["reason"]) == (["4"], ["unpaid"])
    assert (Partition.objects.get().max_active, pause()) == (None, (False, None))

    assert "A pause saves no other field." in ada.post(ACME, typed | {"_pause": ""}, follow=True).text
    assert (Partition.objects.get().max_active, pause()) == (None, (True, None))
    assert "Reason: unpaid" in page_of(ada.get(ACME)).text


def test_the_ticked_tenants_get_a_cap_although_one_was_removed_meanwhile(ada):
    for name in "abc":
        policy.put_override(name, 1)
    asked = page_of(act_on_tenants(ada, "set_overrides", "a", "b", "c"))
    runs.remove_tenant("b")

    answer = ada.post(partitions_url(), asked.fields | {"cap": 8}, follow=True)

    assert messages_of(answer) == ["1 of the chosen rows no longer exists.", "2 overrides were set."]
    assert dict(Partition.objects.values_list("pk", "max_active")) == {"a": 8, "c": 8, "acme": None}
    assert is_missing(ada.get(partition_url("b")))


def test_a_list_of_tenants_is_not_taken_for_one_new_id(ada):
    answer = ada.post(partitions_url("add/"), {"tenant": "acme, b, c", "max_active": 3})

    assert "This names several tenants" in answer.text
    assert Partition.objects.get().pk == "acme"


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_cannot_pause_members_that_they_cannot_see(ada):
    policy.configure("hidden", parent="acme")

    (said,) = messages_of(act_on_tenants(ada, "pause_scopes", "acme"))

    assert said == "1 tenant has members that you cannot see, and was left alone."
    assert "members that you cannot see" in ada.get(ACME).text
    assert ada.post(ACME, {"_pause": ""}).status_code == 403
    assert pause() == (False, None)


@pytest.mark.parametrize("button", ["_pause", "_enter"])
@pytest.mark.parametrize("url", [ACME, POLICY_URL])
def test_a_pause_saves_no_other_field_and_is_never_stale(ada, url, button):
    shown = versions_at(ada, url)
    policy.put_override("acme", 2)
    policy.put_default(2)

    answer = ada.post(url, shown | {button: "", "reason": "fraud", "max_active": 7, "weight": "x"})

    own, default = policy.inspect("acme"), policy.get_default()
    assert answer.status_code == 302
    assert (own.paused, default.paused) == (url == ACME, url == POLICY_URL)
    assert (own.cap, default.cap) == (2, 2)


@pytest.mark.parametrize("kind", ["queue", "task"])
def test_a_pause_from_code_outdates_an_older_resume_which_says_who_paused(ada, kind):
    name, pause_it = (
        ("default", policy.pause_queue) if kind == "queue" else ("shop.export", policy.pause_task)
    )
    url = f"/admin/tenantfair/{kind}/?q={name}"
    pause_it(name)
    shown = versions_at(ada, url)
    with audit.acting_as("deploy"):
        pause_it(name)

    answer = ada.post(url, shown | {"name": name, "_resume": ""})

    assert "changed in the meantime" in answer.text
    assert "Also paused by deploy." in answer.text
    assert name in getattr(policy.get_default(), f"paused_{kind}s")


def test_an_old_resume_in_the_list_says_who_paused_and_why(ada, bob):
    policy.pause("acme")
    shown = versions_at(bob, partitions_url())
    act_on_tenants(ada, "pause_scopes", "acme", reason="fraud")

    answer = bob.post(partitions_url(), shown | {"action": "resume_scopes", "_selected_action": "acme"})

    assert "Reason from ada: fraud" in answer.text


@pytest.mark.parametrize(
    ("change", "cap"), [(lambda: policy.limit_queue("default", cap=3), 7), (lambda: policy.put_default(2), 2)]
)
def test_only_a_change_of_its_own_values_outdates_the_policys_form(ada, change, cap):
    shown = page_of(ada.get(POLICY_URL)).fields
    change()

    ada.post(POLICY_URL, shown | {"max_active": 7})

    assert policy.get_default().cap == cap


@pytest.mark.parametrize(
    "url", [ACME, POLICY_URL, "/admin/tenantfair/queue/?limit=default", f"{PERIODIC}add/"]
)
def test_no_form_lets_the_browser_restore_a_field(ada, url):
    form = ada.get(url).text.split('method="post"')[-1]
    fields = re.findall(r'<(?:input type="(?:text|number|checkbox)"|select|textarea)[^>]*>', form)

    assert fields
    assert [each for each in fields if 'autocomplete="off"' not in each] == []


@pytest.mark.parametrize("tenant", ["unknown", "globex"])
def test_limited_staff_who_name_another_tenant_get_a_message_and_store_nothing(ada, settings, tenant):
    settings.ROOT_URLCONF = "tests.admin.limited_urls"
    run_in("queued", tenant_id="globex")

    answer = ada.post("/admin/tenantfair/partition/add/", {"tenant": tenant, "max_active": 3})

    assert "only for your own tenants" in page_of(answer).text
    assert dict(Partition.objects.values_list("pk", "max_active")) == {"acme": None, "globex": None}


def test_limited_staff_can_set_an_override_before_their_tenants_first_run(bob, settings):
    settings.ROOT_URLCONF = "tests.admin.limited_urls"
    policy_in_force()

    bob.post("/admin/tenantfair/partition/add/", {"tenant": "acme", "max_active": 3})

    assert policy.inspect("acme").cap == 3
