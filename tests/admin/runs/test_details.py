"""A run's page starts with task, tenant and arguments, lists the attempts, and offers what would help."""

import re
from datetime import timedelta

import pytest
from django.contrib.admin.models import LogEntry

from tenantfair import runs
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.support.admin_pages import is_missing, messages_of, page_of, person, run_url, runs_url
from tests.support.factories import LONG_AGO, claim, policy_in_force, run_in
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db


@pytest.fixture
def staff():
    return person("view_run", "view_payload", "cancel_run", "retry_run", "signal_run")


def errors(*names):
    return [{"exception_class_path": name, "traceback": f"{name}: <b>no"} for name in names]


def test_metadata_is_shown_only_to_those_who_may_see_arguments(staff):
    url = run_url(run_in("queued", metadata={"language": "<b>fr"}).pk)

    assert 'Metadata: { "language": "<b>fr" }' in page_of(staff.get(url)).text
    assert "language" not in page_of(person("view_run", name="other").get(url)).text


def test_it_starts_with_what_the_run_is_and_hides_what_is_empty(staff):
    run = run_in("queued", args=["<b>"], tenant_id="<i>")

    text = page_of(staff.get(run_url(run.pk))).text

    assert 'Task: tests.support.tasks.add Tenant: <i> Arguments: [ "<b>" ] State: due Details' in text
    assert text.startswith("add |")
    assert not {"-", "0", "null", "{}"} & set(text.partition("Task:")[2].split())


def test_each_attempt_has_a_line_with_what_is_known_of_it(staff):
    times = {
        "started_at": LONG_AGO - timedelta(hours=1),
        "last_attempted_at": LONG_AGO - timedelta(seconds=3),
    }
    run = run_in("completed", errors=errors("A", "B"), failures=2, worker_ids=["w1", "w2", "w3"], **times)

    text = page_of(staff.get(run_url(run.pk))).text

    assert (
        "Completed · 2019-12-31 23:59:57+00:00 · 3 s · w3"
        " B <b>no · w2 B: <b>no"
        " A <b>no · 2019-12-31 23:00:00+00:00 · w1 A: <b>no"
    ) in text


def test_each_failed_attempt_has_a_time(staff):
    run = run_in("queued", args=[None], retry_limit=3)
    drain(now=timedelta(days=1))

    lines = re.findall(r"<summary><code.*?</summary>", staff.get(run_url(run.pk)).text, re.DOTALL)

    assert [bool(re.search(r"\d\d:\d\d:\d\d", line)) for line in lines] == [True] * 4


def test_no_worker_is_guessed_if_some_starts_left_no_error(staff):
    run = run_in("scheduled", errors=errors(*"ABCDEFGHIJ"), failures=12, worker_ids=["w"] * 20)

    response = staff.get(run_url(run.pk))

    assert "· w" not in page_of(response).text
    assert response.text.index('<li value="12">') < response.text.index('<li value="3">')


@pytest.mark.django_db(transaction=True)
def test_run_now_lets_a_retrying_run_start_and_keeps_its_count(staff):
    policy_in_force()
    looping, running = run_in("scheduled", failures=2), run_in("waiting")
    assert not claim().leases
    fields = {"action": "run_now", "_selected_action": [looping.pk, running.pk], "post": "yes"}

    person("view_run", "cancel_run", name="other").post(runs_url(), fields)
    answered = staff.post(runs_url(), fields, follow=True)

    assert messages_of(answered) == [
        "1 run is due now.",
        "1 run was left alone: its state does not allow it.",
    ]
    assert [(lease.run_id, lease.failures) for lease in claim(2).leases] == [(looping.run_id, 2)]


def test_all_retrying_runs_can_run_now_and_others_keep_their_time(staff):
    looping, later = run_in("scheduled", failures=2), run_in("scheduled")
    address = runs_url("run-now-matching/?state=retrying")
    assert address in page_of(staff.get(runs_url("?state=retrying"))).links

    staff.post(address, page_of(staff.get(address)).fields)

    assert [runs.get(run.run_id).state for run in (looping, later)] == ["queued", "scheduled"]


def test_a_signal_wakes_a_waiting_run_once_and_is_not_logged(staff):
    run = run_in("waiting")
    address = runs_url(f"{run.pk}/signal/")
    assert address in page_of(staff.get(run_url(run.pk))).links

    answers = [staff.post(address, {"payload": '{"ok": 4711}'}, follow=True) for _ in range(2)]

    assert [messages_of(answer)[0][:19] for answer in answers] == [
        "The signal was sent",
        "This run does not w",
    ]
    assert (Run.objects.get().pending_signals, runs.get(run.run_id).state) == ([{"ok": 4711}], "queued")
    assert LogEntry.objects.get().change_message == "Signalled."


@pytest.mark.parametrize("payload", ["yes", "NaN", '"\\u0000"', "[" * 100_000, "9" * 5_000], ids=len)
def test_a_bad_signal_is_a_form_error(staff, payload):
    run = run_in("waiting")

    assert staff.post(runs_url(f"{run.pk}/signal/"), {"payload": payload}).context["form"].errors
    assert runs.get(run.run_id).state == "waiting"


@pytest.mark.urls("tests.admin.limited_urls")
def test_a_signal_needs_its_permission_and_a_visible_run(staff):
    own, hidden = run_in("waiting"), run_in("waiting", tenant_id="globex")
    other = person("view_run", "cancel_run", "retry_run", "view_payload", name="other")

    assert "Send a signal" not in page_of(other.get(run_url(own.pk))).text
    assert other.post(runs_url(f"{own.pk}/signal/")).status_code == 403
    assert person("signal_run", name="blind").post(runs_url(f"{own.pk}/signal/")).status_code == 403
    assert is_missing(staff.post(runs_url(f"{hidden.pk}/signal/")))
    assert Run.objects.filter(status="waiting").count() == 2


@pytest.mark.django_db(transaction=True)
def test_a_signal_and_run_now_stay_on_their_database(east, staff):
    for tenant in ("acme", "emca"):
        runs.enqueue(echo, args=[1], tenant_id=tenant, run_after=timedelta(days=1))
    for alias in ("default", east):
        Run.objects.using(alias).update(id=7)
    now = {"action": "run_now", "_selected_action": 7, "post": "yes"}

    staff.post(runs_url(f"?database={east}"), now)
    assert [runs.state_of(Run.objects.using(each).get()) for each in ("default", east)] == [
        "scheduled",
        "queued",
    ]
    Run.objects.using(east).update(status="waiting", wake_at=None)
    staff.post(runs_url(f"7/signal/?database={east}"), {"payload": "1"})

    assert [Run.objects.using(alias).get().pending_signals for alias in ("default", east)] == [[], [1]]


@pytest.mark.parametrize(("urls", "named"), [(None, 2), ("tests.admin.limited_urls", 1)])
def test_cancelling_a_running_run_names_the_visible_runs_beside_it(staff, settings, urls, named):
    settings.ROOT_URLCONF = urls or settings.ROOT_URLCONF
    chosen = run_in("claimed", task_path="shop.slow")
    beside = [run_in("claimed"), run_in("claimed", tenant_id="globex")]
    elsewhere = run_in("claimed", claimed_by="another")

    for response in (
        staff.post(runs_url(), {"action": "cancel_runs", "_selected_action": chosen.pk}),
        staff.get(runs_url("cancel-matching/?task=slow")),
    ):
        text = page_of(response).text.partition("These other runs are on the same workers")[2]
        assert [run for run in (chosen, *beside, elsewhere) if run.run_id.hex[-8:] in text] == beside[:named]
