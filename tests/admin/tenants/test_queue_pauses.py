"""A tenant's page shows its pauses and holds in queues, and its control pauses and resumes one queue."""

from datetime import timedelta

import pytest
from django.utils import timezone, translation

from tenantfair import policy
from tenantfair.admin.base.markup import exact_time
from tenantfair.models import Partition
from tests.policy.support import queue, unchanged
from tests.support.admin_pages import (
    DASHBOARD_URL,
    messages_of,
    page_of,
    partition_url,
    partitions_url,
    person,
)

pytestmark = pytest.mark.django_db

ACME = partition_url("acme")
END = timezone.now() + timedelta(days=1)


@pytest.fixture
def ada():
    policy.synchronize()
    policy.configure("acme")
    queue("acme")
    policy.inspect("acme")  # counts the run, which a page would otherwise do
    return person("override_cap", "view_run", "view_auditentry", name="ada")


def press(client, **sent):
    version = Partition.objects.get(pk="acme").partition_version
    return client.post(ACME, {"expected_version": version, "max_active": ""} | sent, follow=True)


def hold():
    Partition.objects.update(queue_pauses={"default": {"until": END.isoformat(), "held_for": 60}})


def test_the_control_pauses_one_queue_and_the_page_shows_its_end_author_and_reason(ada):
    assert "pause_queue" in page_of(ada.get(ACME)).fields

    response = press(ada, _pause="", pause_queue="default", pause_for="2h", reason="bad key")

    found = policy.inspect("acme")
    end = exact_time(found.queue_pauses["default"])
    assert not found.paused
    assert messages_of(response)[0].endswith('(queue "default").')
    text = page_of(ada.get(ACME)).text
    assert f'The tenant is paused in the queue "default". The pause ends at {end}. Paused ' in text
    assert "ago by ada. Reason: bad key" in text
    assert f"pauses in queues: default not paused → paused until {end}" in text
    assert "paused in a queue" in page_of(ada.get(partitions_url())).text


def test_each_paused_queue_has_a_button_that_resumes_only_it(ada):
    policy.pause("acme")
    for name in ("default", " mail"):
        policy.pause("acme", queue=name)
    assert 'name="resume_queue" value=" mail"' in ada.get(ACME).content.decode()

    assert press(ada, resume_queue=" mail").redirect_chain == [(ACME, 302)]

    found = policy.inspect("acme")
    assert (found.paused, found.queue_pauses) == (True, {"default": None})


def test_a_hold_is_called_so_and_can_be_ended(ada):
    hold()
    text = page_of(ada.get(ACME)).text
    assert f"has refused one of its runs. The pause ends at {exact_time(END)}." in text
    assert "held in a queue" in page_of(ada.get(partitions_url())).text

    press(ada, resume_queue="default")

    assert policy.inspect("acme").queue_pauses == {}


def test_the_pause_after_a_hold_has_its_own_author(ada):
    hold()
    press(ada, _pause="", pause_queue="default")

    assert "ago by ada." in page_of(ada.get(ACME)).text


def test_a_reader_sees_the_pause_and_cannot_end_it(ada):
    policy.pause("acme", queue="mail")
    reader = person("view_partition")

    html = reader.get(ACME).content.decode()

    assert ("paused in the queue" in html, "resume_queue" in html) == (True, False)
    assert press(reader, resume_queue="mail").status_code == 403


@pytest.mark.parametrize(
    ("sent", "error"),
    [
        ({"_pause": "", "pause_queue": "mail", "pause_for": "1h"}, "The pause in force is longer."),
        ({"resume_queue": "mail", "expected_version": 1}, "This was changed in the meantime"),
        ({"pause_queue": "default"}, "Pause too, or leave this empty."),
        ({"_pause": "", "pause_queue": "a\0"}, "Null characters"),
    ],
)
def test_a_refused_press_changes_nothing(ada, sent, error):
    policy.pause("acme", queue="mail")

    with unchanged():
        assert error in page_of(press(ada, **sent)).text


def test_a_parent_is_told_to_pause_its_members(ada):
    policy.configure("member", parent="acme")

    assert "pause_queue" not in page_of(ada.get(ACME)).fields
    with unchanged():
        assert "Pause its members." in page_of(press(ada, _pause="", pause_queue="default")).text


def test_an_unknown_queue_gets_a_warning(ada):
    assert "may hold nothing back" in messages_of(press(ada, _pause="", pause_queue="snyc"))[-1]


def test_the_banner_and_the_filter_show_a_pause_without_an_end(ada, admin_client):
    policy.pause("acme", queue="default")
    assert 'The tenant acme is paused in "default".' in page_of(admin_client.get(DASHBOARD_URL)).text

    policy.pause("globex", queue="default")
    assert "2 tenants are paused in a queue." in page_of(admin_client.get(DASHBOARD_URL)).text

    policy.pause("initech")
    policy.configure("other")
    listed = admin_client.get(partitions_url() + "?load=paused").context["cl"].result_list
    assert [each.pk for each in listed] == ["acme", "globex", "initech"]


def test_the_page_is_translated(ada):
    hold()
    with translation.override("de"):
        assert "weil ein Dienst" in page_of(ada.get(ACME, headers={"accept-language": "de"})).text
