"""The admin edits the scheduling options by compare-and-set, and says wherever something is paused."""

import re

import pytest
from django.contrib.admin.models import LogEntry
from django.core.exceptions import ValidationError
from django.utils import timezone, translation

from tenantfair import policy
from tenantfair.admin.base.forms import RateField
from tenantfair.admin.tenants import summary
from tenantfair.admin.tenants.forms import OverrideForm
from tenantfair.models import Partition, Policy, Run
from tests.support.admin_pages import (
    EVERYTHING,
    OVERVIEW_URL,
    POLICY_URL,
    act_on_tenants,
    messages_of,
    page_of,
    partition_url,
    partitions_url,
    person,
    run_url,
    runs_url,
    versions_at,
)
from tests.support.factories import claim, worker_status
from tests.support.monitoring.figures import add_runs, ago

pytestmark = pytest.mark.django_db

ACME = "/admin/tenantfair/partition/acme/change/"
POLICY = {"max_active": 10, "scan_budget": 32}


@pytest.fixture(autouse=True)
def acme(db):
    policy.synchronize()
    policy.configure("acme", weight=2)


@pytest.fixture
def staff():
    return person(*EVERYTHING)


def form(**values):
    """What a browser sends from acme's page."""
    return {
        "max_active": "",
        "weight": 2,
        "rate": "",
        "burst": "",
        "parent": "",
        "expected_version": 1,
    } | values


def stored():
    return list(Partition.objects.order_by("pk").values())


def test_one_form_sets_and_resets_the_cap_and_every_option(staff):
    values = form(max_active=3, weight=5, rate="100 / min", burst="1,000", parent="org")
    assert staff.post(ACME, values).status_code == 302
    assert staff.post(ACME, values | {"_pause": ""}).status_code == 302
    one = policy.inspect("acme")
    assert (one.cap, one.weight, one.rate, one.burst, one.parent, one.paused) == (
        3,
        5,
        "100/m",
        1000,
        "org",
        True,
    )
    assert "Weight: 2 -> 5, Rate: None -> 100/m" in LogEntry.objects.earliest("pk").change_message
    assert page_of(staff.get(ACME)).fields["parent"] == ["org"]
    staff.post(ACME, form(weight="", _resume="", expected_version=one.override_version))
    assert policy.list_scopes(10) == []


@pytest.mark.slow
def test_the_page_sets_a_backlog_quota_and_shows_that_it_is_reached(staff):
    Run.objects.create(tenant_id="acme", task_path="t.t", wake_at=timezone.now())
    for version, (typed, quota) in enumerate([("2", 2), ("1", 1), ("Unlimited", policy.UNLIMITED)], 1):
        assert staff.post(ACME, form(max_backlog=typed, expected_version=version)).status_code == 302
        assert Partition.objects.get().max_backlog == quota
        page = staff.get(ACME)
        assert page_of(page).fields["max_backlog"] == [typed.lower()]
        assert ("enqueues are refused" in page.text) == (quota == 1)
        assert ("backlog full" in staff.get(partitions_url()).text) == (quota == 1)
    auditor = person(*EVERYTHING, "view_auditentry", name="auditor")
    assert "backlog quota: 1 → unlimited" in auditor.get(ACME).text
    assert staff.post(ACME, form(max_backlog="0", expected_version=4)).status_code == 200
    staff.post(ACME, form(max_backlog="", expected_version=4))
    assert Partition.objects.get().max_backlog is None


@pytest.mark.parametrize(
    ("parent", "warnings"),
    [("org", []), ("Org", ['The parent "Org" starts a new group. Did you mean "org"?'])],
)
def test_a_parent_without_members_or_runs_is_saved_with_a_warning(staff, parent, warnings):
    policy.configure("member", parent="org")
    said = messages_of(staff.post(ACME, form(parent=parent), follow=True))
    assert [text for text in said if "new group" in text] == warnings
    assert policy.inspect("acme").parent == parent


def test_a_request_with_only_the_cap_leaves_options_and_pauses_alone(staff):
    policy.pause("acme")
    policy.pause_queue("mail")
    version = policy.pause_domain().version
    staff.post(ACME, {"max_active": 3, "expected_version": 2})
    staff.post(POLICY_URL, POLICY | {"max_active": 4, "expected_version": version})
    one, default = policy.inspect("acme"), policy.get_default()
    assert (one.cap, one.weight, one.paused) == (3, 2, True)
    assert (default.cap, default.paused, default.paused_queues) == (4, True, ("mail",))


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ({"weight": 0}, "greater than or equal to 1"),
        ({"burst": 100_001}, "less than or equal to 100000"),
        ({"burst": 5}, "A burst needs a rate"),
        ({"rate": "fast"}, "Enter a whole number per s, m, h or d"),
        ({"parent": "acme"}, "cannot be its own parent"),
        ({"parent": "member"}, "That tenant has a parent"),
        (
            {"weight": 7, "expected_version": 0},
            "Weight: 2, and you asked for Cap override: 3, Weight: 7",
        ),
    ],
)
def test_a_wrong_value_is_a_form_error_and_saves_nothing(staff, values, error):
    policy.configure("member", parent="org")
    before = stored()
    assert error in page_of(staff.post(ACME, form(max_active=3, **values))).text
    assert stored() == before


def test_a_parent_that_became_a_member_after_validation_is_a_form_error(staff, monkeypatch):
    policy.configure("org", parent="holding")
    validate = OverrideForm.clean_parent

    def too_early(self):
        monkeypatch.setattr(OverrideForm, "clean_parent", validate)
        return "org"

    monkeypatch.setattr(OverrideForm, "clean_parent", too_early)
    assert "That tenant has a parent" in page_of(staff.post(ACME, form(parent="org"))).text


def test_a_parents_page_lists_its_first_members(staff, monkeypatch):
    monkeypatch.setattr(summary, "MAX_MEMBERS", 2)
    for member in ("c", "a", "b"):
        policy.configure(member, parent="acme")
    assert "Members: a , b and more" in page_of(staff.get(ACME)).text
    assert "has members" in page_of(staff.post(ACME, form(parent="org", expected_version=2))).text
    assert ACME in page_of(staff.get(partition_url("a"))).links


def test_the_actions_pause_and_resume_and_need_the_permission(staff):
    def act(client, action):
        return act_on_tenants(client, action, "acme")

    viewer = person("view_partition", name="viewer")
    act(viewer, "pause_scopes")
    assert viewer.post(ACME, form(_pause="")).status_code == 403
    assert "weight 2" in page_of(viewer.get(ACME)).text
    assert not policy.inspect("acme").paused
    assert messages_of(act(staff, "pause_scopes")) == ["1 tenant was paused."]
    assert messages_of(act(staff, "pause_scopes")) == ["1 tenant needed no change."]
    assert messages_of(act(staff, "resume_scopes")) == ["1 tenant was resumed."]
    assert (policy.inspect("acme").paused, LogEntry.objects.count()) == (False, 2)


def test_the_policy_page_pauses_and_resumes_all_tenants(staff):
    shown = page_of(staff.get(POLICY_URL)).fields
    assert person("view_policy", name="viewer").post(POLICY_URL, shown | {"_pause": ""}).status_code == 403
    staff.post(POLICY_URL, shown | {"_pause": ""})
    assert "it is now paused" in page_of(staff.post(POLICY_URL, shown | {"_resume": ""})).text
    found = policy.get_default()
    assert found.paused
    staff.post(POLICY_URL, POLICY | {"_resume": "", "expected_version": found.version})
    assert not policy.get_default().paused


def test_a_message_says_only_what_was_changed(staff):
    def said(**values):
        version = policy.inspect("acme").override_version
        return messages_of(staff.post(ACME, form(expected_version=version, **values), follow=True))

    assert said() == ["Nothing was changed."]
    assert said(_pause="") == ["Tenant acme: paused."]
    assert said(weight=3, max_active=4) == ["Tenant acme: the cap override is 4; Weight: 2 → 3."]


@pytest.mark.slow
def test_every_page_says_what_is_paused(staff):
    run = Run.objects.create(tenant_id="acme", task_path="t.t", wake_at=timezone.now())
    urls = [ACME, run_url(run.pk), runs_url(), partitions_url(), OVERVIEW_URL, POLICY_URL]
    policy.pause_domain()
    policy.pause_queue("mail")
    policy.configure("acme", parent="org")
    policy.pause("org")
    for url in urls:
        text = page_of(staff.get(url)).text
        assert "All tenants are paused: no run starts." in text
        assert 'Paused queues: "mail".' in text
        assert ("The parent of this tenant is paused" in text) == (url in urls[:2])
    assert "This tenant is paused" in page_of(staff.get(partition_url("org"))).text
    paused = page_of(staff.get(partitions_url("?load=paused"))).text
    assert "org paused" in paused
    assert "acme" not in paused


def test_a_legacy_domain_refuses_options_in_the_form(staff, settings):
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    Policy.objects.update(admission_mode="legacy")
    for url, values in (
        (ACME, form(weight=3)),
        (POLICY_URL, POLICY | {"_pause": "", "expected_version": 1}),
        (partitions_url(), {"action": "pause_scopes", "_selected_action": ["acme"]}),
    ):
        assert "has no weights, rates" in page_of(staff.post(url, values, follow=True)).text


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_neither_see_nor_change_groups_of_other_tenants(staff):
    policy.configure("hidden", weight=2)
    before = stored()
    assert "parent" not in page_of(staff.get(ACME)).fields
    for parent in ("hidden", "new"):
        errors = staff.post(ACME, form(parent=parent)).context["adminform"].form.errors
        assert errors == {"parent": ["The parent must be a tenant that you can see."]}
    assert stored() == before
    policy.configure("acme", parent="secret")
    assert b"secret" not in staff.get(ACME).content + staff.get(partitions_url()).content
    assert staff.post(ACME, form(expected_version=2)).status_code == 403
    assert staff.post(ACME, {"weight": 4, "expected_version": 2}).status_code == 302
    assert (policy.inspect("acme").weight, policy.inspect("acme").parent) == (4, "secret")
    policy.configure("acme", parent=None)
    policy.configure("secret", parent="acme")
    assert b"secret" not in staff.get(ACME).content


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_read_no_figure_of_a_hidden_parent(staff):
    policy.configure("acme", parent="secret")
    policy.configure("secret", rate="1/h")
    add_runs("acme", 2, wake_at=ago(5))
    worker_status()
    assert len(claim(2).leases) == 1

    shown = staff.get(ACME)

    assert "group rate limited" in shown.text
    assert not re.search("next start|<time|order of turns", shown.text)
    policy.pause("secret", until="1h")
    assert "pause ends" not in staff.get(ACME).text


@pytest.mark.parametrize(
    ("language", "thousands", "fraction"), [("en", "1,500", "1.500"), ("de", "1.500", "1,500")]
)
def test_a_rate_has_the_thousands_separator_of_the_readers_language(language, thousands, fraction):
    with translation.override(language):
        assert RateField().clean(f"{thousands} per hour") == "1500/h"
        with pytest.raises(ValidationError):
            RateField().clean(f"{fraction}/h")


def test_emptying_a_weight_of_one_changes_nothing():
    policy.configure("acme", cap=3, weight=None)
    staff, url = person("override_cap", name="ada"), partition_url("acme")

    answer = staff.post(url, versions_at(staff, url) | {"max_active": 3, "weight": ""}, follow=True)

    assert messages_of(answer) == ["Nothing was changed."]
