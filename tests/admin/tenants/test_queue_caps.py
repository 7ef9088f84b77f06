"""A tenant's page has a field for its cap in each capped queue."""

import pytest

from tenantfair import policy
from tenantfair.models import Partition
from tests.policy.support import queue, started
from tests.support.admin_pages import messages_of, page_of, partition_url, partitions_url

pytestmark = pytest.mark.django_db

ACME = partition_url("acme")


@pytest.fixture(autouse=True)
def entries(settings, db):
    def deploy(caps):
        settings.TENANTFAIR = {"QUEUE_CAPS": caps}
        policy.synchronize()

    deploy({"exports": 1, "imports": 2})
    policy.configure("acme", queue_caps={"exports": 3})
    return deploy


def save(client, version=1, **values):
    return client.post(ACME, {"max_active": "", "expected_version": version} | values)


def stored():
    return Partition.objects.get(pk="acme").queue_caps


def test_each_field_shows_its_default_and_its_running_count(admin_client):
    queue("acme", 5, queue_name="exports")
    started()

    response = admin_client.get(ACME)
    form, text = response.context["adminform"].form, page_of(response).text
    assert (form["queue_cap_exports"].value(), form["queue_cap_imports"].value()) == (3, None)
    assert "Running now: 3. Leave it empty to inherit the default of 1." in text
    assert "Running now: 0. Leave it empty to inherit the default of 2." in text
    assert "cap 3 in exports" in page_of(admin_client.get(partitions_url())).text


@pytest.mark.parametrize(
    ("sent", "caps"),
    [
        ({"queue_cap_imports": "4"}, {"exports": 3, "imports": 4}),
        ({"queue_cap_exports": "", "queue_cap_imports": "1"}, {"imports": 1}),
        ({"queue_cap_exports": ""}, None),
        ({"weight": "2"}, {"exports": 3}),
    ],
)
def test_a_save_changes_only_the_fields_that_are_sent(admin_client, sent, caps):
    assert save(admin_client, **sent).status_code == 302
    assert stored() == caps


def test_a_lower_cap_warns_of_the_runs_above_it_and_is_in_the_history(admin_client):
    queue("acme", 5, queue_name="exports")
    started()

    save(admin_client, queue_cap_exports="2")
    response = admin_client.get(ACME)
    assert "3 runs hold a slot in the queue exports" in messages_of(response)[-1]
    assert "queue caps: exports 3 → exports 2" in page_of(response).text


def test_an_outdated_page_does_not_undo_a_change_of_plan(admin_client):
    policy.configure("acme", queue_caps={"exports": 1})

    response = save(admin_client, queue_cap_exports="3", queue_cap_imports="4")
    assert "Cap in the queue exports: 1" in page_of(response).text
    assert stored() == {"exports": 1}


def test_a_second_click_is_no_conflict(admin_client):
    assert [save(admin_client, queue_cap_exports="2").status_code for _ in range(2)] == [302, 302]


def test_an_inactive_override_is_shown_so_and_can_be_kept_or_cleared(admin_client, entries):
    entries({"imports": 2})
    text = page_of(admin_client.get(ACME)).text
    assert "Inactive, because this queue has no entry in QUEUE_CAPS." in text
    assert "cap 3 in exports (inactive)" in text

    save(admin_client, queue_cap_exports="3", queue_cap_imports="4")
    assert stored() == {"exports": 3, "imports": 4}
    save(admin_client, 2, queue_cap_exports="")
    assert stored() == {"imports": 4}


@pytest.mark.parametrize("name", ["exports", "imports"])
def test_a_cap_for_a_queue_that_has_lost_its_entry_is_refused(admin_client, entries, name):
    entries({})

    response = save(admin_client, **{f"queue_cap_{name}": "5"})
    assert f'TENANTFAIR["QUEUE_CAPS"] = {{"{name}": 1}}' in page_of(response).text
    assert stored() == {"exports": 3}


def test_any_name_of_a_queue_gets_a_field(admin_client, entries):
    name = '<b>"50 %s"</b>'
    entries({name: 1})

    response = admin_client.get(ACME)
    (field,) = (each for each in response.context["adminform"].form if name in each.label)
    assert name not in response.text
    save(admin_client, **{field.html_name: "2"})
    assert stored() == {"exports": 3, name: 2}
