"""The page of workers shows what runs where and since when, and drains only with permission."""

from datetime import timedelta

import pytest
from django.db import connection
from django.urls import reverse
from django.utils import timezone

from tenantfair.models import AuditEntry, WorkerStatus
from tests.support.admin_pages import ask, messages_of, page_of, person, run_url
from tests.support.factories import policy_in_force, run_in, worker_status

pytestmark = pytest.mark.django_db

URL = "/admin/tenantfair/workerstatus/"


def ago(minutes):
    return timezone.now() - timedelta(minutes=minutes)


def running(tenant, minutes, by="busy"):
    return run_in(
        "claimed", tenant_id=tenant, task_path=f"for_{minutes}", claimed_by=by, last_attempted_at=ago(minutes)
    )


def worker_url(worker):
    return reverse("admin:tenantfair_workerstatus_change", args=[worker.pk])


def drain(client, *workers, **more):
    chosen = [worker.pk for worker in workers]
    return client.post(URL, {"action": "drain_workers", "_selected_action": chosen, **more}, follow=True)


@pytest.fixture
def runs(db):
    policy_in_force()
    return [running("acme", 2), running("<b>globex</b>", 90), running("acme", 30), running("initech", 1)]


@pytest.fixture
def busy(runs):
    stale = [running("acme", 500, by="another"), run_in("completed", tenant_id="acme", claimed_by="busy")]
    ids = [str(run.run_id) for run in runs + stale]
    return worker_status(worker_id="busy", threads=17, busy=4, run_ids=ids, queues=["globex-only"])


def test_the_longest_runs_come_first_and_runs_that_moved_on_are_left_out(busy, runs):
    client = person("view_workerstatus", "view_run")
    longest_first = [run_url(runs[number].pk) for number in (1, 2, 0, 3)]

    listed, own = page_of(client.get(URL)), page_of(client.get(worker_url(busy)))

    assert [link for link in listed.links if link in longest_first] == longest_first[:3] + longest_first
    assert [link for link in own.links if link in longest_first] == longest_first
    assert "and 1 more" in listed.text
    for page in (listed, own):
        for text in ("1 h 30 min", "<b>globex</b>", "4 of 17", "globex-only", "alive"):
            assert text in page.text
        assert "for_500" not in page.text
        assert page.forbidden == []


def test_each_state_is_named_and_the_dead_come_last():
    client = person("view_workerstatus")
    worker_status(worker_id="a", seen_at=ago(1), is_draining=True)
    assert "No worker has reported" in page_of(client.get(URL)).text
    worker_status(worker_id="b", is_draining=True)
    worker_status(worker_id="c", drain_requested_at=ago(0))
    worker_status(worker_id="d")

    page = page_of(client.get(URL))

    states = ["draining", "asked to drain", "alive", "dead"]
    assert [word for word in page.words if word in states] == states
    assert "No worker has reported" not in page.text


def test_more_workers_cost_no_more_queries(busy):
    client = person("view_workerstatus", "view_run")
    _, before = ask(client, URL)
    for name in "abc":
        worker_status(worker_id=name, run_ids=[str(running("acme", 5, by=name).run_id)])
    assert len(ask(client, URL)[1]) == len(before)


def test_workers_and_their_runs_need_a_permission_each(busy):
    stranger, viewer = person("view_run", "drain_worker", name="stranger"), person("view_workerstatus")
    for address in (URL, worker_url(busy)):
        assert stranger.get(address).status_code == 403
        assert "acme" not in page_of(viewer.get(address)).text
    assert viewer.get(f"{URL}nonsense/change/").status_code == 404
    assert viewer.post(worker_url(busy)).status_code == 403
    drain(viewer, busy, post="yes")
    assert WorkerStatus.objects.get().drain_requested_at is None


def test_a_drain_is_confirmed_first_and_asks_only_the_chosen_live_workers(busy):
    client = person("view_workerstatus", "drain_worker", name="night shift")
    dead, _namesake = worker_status(seen_at=ago(5)), worker_status(worker_id="busy")
    asked = WorkerStatus.objects.filter(drain_requested_at__isnull=False)

    assert "1 worker will be asked to drain." in page_of(drain(client, busy, dead)).text
    assert not asked.exists()
    assert messages_of(drain(client, busy, dead, post="yes")) == ["1 worker was asked to drain."]

    assert list(asked) == [busy]
    assert AuditEntry.objects.get(action="drain_worker").actor == "night shift"
    assert messages_of(drain(client, dead, post="yes")) == ["None of the chosen workers is alive."]


def test_a_worker_that_stopped_before_the_confirmation_is_no_error(busy):
    WorkerStatus.objects.all().delete()
    (message,) = messages_of(drain(person("view_workerstatus", "drain_worker"), busy, post="yes"))
    assert message == "1 of the chosen rows no longer exists."


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_see_their_own_runs_and_no_count_of_others(busy):
    # A commit would have created the tenants' rows.
    with connection.cursor() as cursor:
        cursor.execute("SELECT tenantfair_fold()")
    client = person("view_workerstatus", "view_run", "drain_worker")
    for address in (URL, worker_url(busy)):
        text = page_of(client.get(address)).text
        assert "for_30" in text
        for hidden in ("globex", "initech", "for_90", "of 17", "1 more"):
            assert hidden not in text
    drain(client, busy, post="yes")
    assert WorkerStatus.objects.get().drain_requested_at is None


@pytest.mark.parametrize("reserve", [9, 10])
def test_a_worker_with_only_reserved_threads_is_marked(admin_client, reserve):
    worker_status(threads=10, busy=1, reserve=reserve)

    assert ("1 of 10 (reserve)" in admin_client.get(URL).text) == (reserve == 10)


def test_a_dead_workers_page_claims_no_notifications_and_no_runs(admin_client):
    worker = worker_status(seen_at=ago(3600), is_listening=True)

    text = page_of(admin_client.get(f"/admin/tenantfair/workerstatus/{worker.pk}/change/")).text

    assert "Notifications: -" in text
    assert "Running: -" in text
