"""The list of batches, a batch's page, its actions, and the links between batches and runs."""

from itertools import product
from uuid import uuid4

import pytest
from django.contrib.admin.models import LogEntry
from django.db import connection
from django.db.models.functions import Now
from django.urls import reverse
from django.utils import translation

from tenantfair import runs
from tenantfair.admin import PartitionAdmin, RunAdmin
from tenantfair.admin.base import counts
from tenantfair.admin.runs import listing
from tenantfair.admin.runs.filters import BATCH, SCOPE
from tenantfair.db.plans import index_scans_only
from tenantfair.models import AuditEntry, Batch, Run
from tenantfair.runs import NewRun
from tenantfair.testing import drain
from tests.support.admin_pages import (
    EVERYTHING,
    ask,
    is_missing,
    messages_of,
    most_rows_read,
    page_of,
    person,
    run_url,
    runs_url,
)
from tests.support.factories import claim, policy_in_force, run_in
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db

LIST = "/admin/tenantfair/batch/"
MEMBER = NewRun(task=echo, args=[1])
FAILED = {"status": "failed", "wake_at": None, "finished_at": Now()}
POISONED = {"wake_at": None, "poisoned_at": Now(), "poison_reason": "max_claim_attempts_exceeded"}


@pytest.fixture
def staff():
    policy_in_force(max_active=4)
    return person(*EVERYTHING, "view_batch")


def batch_of(*changes, tenant_id="acme", **options):
    """Return the id of a batch with one member for each dictionary of columns."""
    batch_id = runs.enqueue_batch([MEMBER] * len(changes), tenant_id=tenant_id, **options)
    fold()
    for run, columns in zip(list(runs.batch_runs(batch_id)), changes, strict=True):
        Run.objects.filter(run_id=run.run_id).update(**columns)
    fold()
    return batch_id


def fold():
    connection.cursor().execute("SELECT tenantfair_fold()")


def batch_url(batch_id):
    return reverse("admin:tenantfair_batch_change", args=[batch_id])


def listed(client, url):
    return [row.pk for row in client.get(url).context["cl"].result_list]


def act(client, action, *chosen, url=LIST, **fields):
    return client.post(url, {"action": action, "_selected_action": chosen, **fields}, follow=True)


@pytest.mark.slow
def test_the_list_filters_by_state_tenant_and_id(staff):
    completed = batch_of({})
    drain()
    failed, cancelled, opened = batch_of(FAILED), batch_of({}), batch_of({}, tenant_id="globex")
    runs.cancel_batch(cancelled)
    fold()
    by_state = {"completed": completed, "failed": failed, "cancelled": cancelled, "open": opened}

    assert set(listed(staff, LIST)) == set(by_state.values())
    assert {state: listed(staff, f"{LIST}?state={state}") for state in by_state} == {
        state: [batch_id] for state, batch_id in by_state.items()
    }
    assert listed(staff, f"{LIST}?scope=globex") == listed(staff, f"{LIST}?q={opened}") == [opened]
    assert listed(staff, f"{LIST}?scope=globex&state=failed") == listed(staff, f"{LIST}?q=acme") == []


def test_the_list_shows_the_progress_in_the_readers_language(staff):
    batch_of({}, {}, FAILED)

    assert b'<progress value="1" max="3"' in staff.get(LIST).content
    assert "open acme 1 of 3 ended, 1 failed 0" in page_of(staff.get(LIST)).text
    with translation.override("de"):
        assert "offen acme 1 von 3 beendet, 1 gescheitert" in page_of(staff.get(LIST)).text


@pytest.mark.slow
def test_a_batchs_page_names_what_keeps_it_open_and_links_to_its_runs(staff):
    batch_id = batch_of({}, POISONED)
    queued, poisoned = Run.objects.order_by("pk")
    run_in("poisoned", tenant_id="acme")

    page = page_of(staff.get(batch_url(batch_id)))

    assert f"It waits for the run {poisoned.run_id}. This run is poisoned" in page.text
    lists = {link.partition("state=")[2]: listed(staff, link) for link in page.links if "batch=" in link}
    assert {state: found for state, found in lists.items() if found} == {
        "": [poisoned.pk, queued.pk],
        "due": [queued.pk],
        "poisoned": [poisoned.pk],
    }
    assert batch_url(batch_id) in page_of(staff.get(run_url(queued.pk))).links


def test_limited_staff_are_not_told_the_id_of_a_hidden_member(staff, monkeypatch):
    batch_id = batch_of({"queue_name": "secret", **POISONED}, {})
    unlimited = RunAdmin.get_queryset
    monkeypatch.setattr(
        RunAdmin, "get_queryset", lambda *given: unlimited(*given).exclude(queue_name="secret")
    )

    text = page_of(staff.get(batch_url(batch_id))).text

    assert "The batch has 2 unfinished runs." in text
    assert str(Run.objects.earliest("pk").run_id) not in text


def test_the_runs_of_a_large_batch_are_found_by_their_state(staff, monkeypatch):
    monkeypatch.setattr(listing, "WINDOW", 3)
    batch_id = batch_of(FAILED, *[{}] * 5)

    assert listed(staff, runs_url(f"?batch={batch_id}&state=failed")) == [Run.objects.earliest("pk").pk]


def test_acting_on_all_runs_of_a_batch_leaves_the_tenants_other_runs_and_batches(staff):
    batch_id, other = batch_of({}), batch_of({})
    url = runs_url(f"cancel-matching/?batch={batch_id}&scope=acme")

    staff.post(url, page_of(staff.get(url)).fields)

    assert [run.state for each in (batch_id, other) for run in runs.batch_runs(each)] == [
        "cancelled",
        "queued",
    ]
    assert runs.get_batch(other).state == "open"


def test_a_runs_page_shows_its_expiry_and_with_the_payloads_its_debounce_key(staff):
    url = run_url(run_in("queued", expires_at="2999-01-01T00:00Z", debounce_key="invoice-7").pk)
    trusted, plain = (page_of(client.get(url)).text for client in (staff, person("view_run", name="plain")))

    assert "Expires at: 299" in plain
    assert "Debounce key: invoice-7" in trusted
    assert "invoice-7" not in plain


@pytest.mark.parametrize(
    ("action", "message", "logged", "state"),
    [
        ("cancel_batches", "1 run was cancelled.", "Cancelled.", "cancelled"),
        ("retry_batches", "1 run was queued again.", "Retried.", "open"),
    ],
)
def test_an_action_asks_first_and_is_recorded(staff, action, message, logged, state):
    completed = batch_of({})
    drain()
    batch_id = batch_of({}, FAILED)

    assert page_of(staff.get(batch_url(batch_id))).fields["action"] == ["cancel_batches", "retry_batches"]
    assert "action" not in page_of(staff.get(batch_url(completed))).fields
    assert page_of(act(staff, action, completed, batch_id)).text.count("left alone") == 1
    assert not LogEntry.objects.exists()

    assert messages_of(act(staff, action, completed, batch_id, post="yes")) == [message]
    assert [runs.get_batch(each).state for each in (completed, batch_id)] == ["completed", state]
    assert list(LogEntry.objects.values_list("object_id", "change_message")) == [(str(batch_id), logged)]
    assert AuditEntry.objects.filter(scope_key="acme").latest("pk").actor == "staff"


@pytest.mark.django_db(transaction=True)
def test_a_batch_is_found_and_cancelled_on_its_database(east, admin_client):
    batch_id = runs.enqueue_batch([MEMBER], tenant_id="emca")
    on_east = f"{LIST}?database={east}"

    assert is_missing(admin_client.get(batch_url(batch_id)))
    assert admin_client.get(f"{LIST}?q={batch_id}")["Location"].endswith(f"database={east}")
    act(admin_client, "cancel_batches", batch_id, url=on_east, post="yes")

    assert runs.get_batch(batch_id).state == "cancelled"
    history = admin_client.get(f"{LIST}{batch_id}/history/?database={east}")
    assert "Cancelled." in page_of(history).text


@pytest.mark.slow
def test_a_list_reads_no_more_rows_than_its_pages_reach(staff, monkeypatch):
    monkeypatch.setattr(counts, "DEPTH", 60)
    ends = ({}, {"finished_at": Now()}, {"finished_at": Now(), "failed": 1})
    for tenant, columns in zip(("acme", "globex", "globex"), ends, strict=True):
        Batch.objects.bulk_create(Batch(batch_id=uuid4(), scope_key=tenant, **columns) for _ in range(1_000))
    batch_id = batch_of(*[{}] * 70)
    Run.objects.bulk_create(Run(tenant_id="acme", task_path="t.t", wake_at=Now()) for _ in range(500))
    connection.cursor().execute("ANALYZE tenantfair_batch, tenantfair_run")
    states = ("", "&state=open", "&state=completed", "&state=failed", "&state=cancelled")
    lists = [f"{LIST}?scope={tenant}{state}" for tenant, state in product(("", "acme", "globex"), states)]

    for url in (*lists, runs_url(f"?batch={batch_id}")):
        _, statements = ask(staff, url)
        assert len(statements) <= 23, url
        with index_scans_only("default"):
            for statement in (each for each in statements if 'FROM "tenantfair_' in each):
                assert most_rows_read(statement) <= 61, (url, statement)


def cancel_matching(client, query, meanwhile=lambda: None):
    address = f"{reverse('admin:tenantfair_run_cancel_matching')}?{query}"
    asked = page_of(client.get(address))
    meanwhile()
    client.post(address, asked.fields)
    fold()


@pytest.mark.parametrize(
    ("query", "state"),
    [("{scope}=acme", "cancelled"), ("{batch}={id}", "cancelled"), ("{scope}=acme&state=queued", "failed")],
)
def test_cancelling_all_runs_of_a_tenant_or_a_batch_cancels_the_batch_first(staff, query, state):
    batch, later = batch_of({}, on_failure=MEMBER), []

    query = query.format(scope=SCOPE, batch=BATCH, id=batch)
    cancel_matching(staff, query, lambda: later.append(batch_of({})))

    assert [runs.get_batch(each).state for each in (batch, *later)] == [state, "open"]
    assert Run.objects.filter(batch_id=batch).count() == 1 + (state == "failed")


def test_cancelling_all_matching_runs_spares_the_batches_of_runs_that_the_user_cannot_see(staff, monkeypatch):
    batch, get_queryset = batch_of({}), RunAdmin.get_queryset
    monkeypatch.setattr(RunAdmin, "get_queryset", lambda *args: get_queryset(*args).filter(scope_key="own"))

    assert staff.get(f"{reverse('admin:tenantfair_run_cancel_matching')}?{SCOPE}=acme").status_code == 302
    cancel_matching(staff, f"{BATCH}={batch}")

    assert runs.get_batch(batch).state == "open"


def test_a_chosen_run_of_a_cancelled_batch_is_not_retried(staff):
    runs.cancel_batch(batch_of(FAILED, {}))

    address, failed = reverse("admin:tenantfair_run_changelist"), Run.objects.get(status="failed")
    response = act(staff, "retry_runs", failed.pk, url=address, post="yes")

    assert messages_of(response) == ["1 run was left alone: its state does not allow it."]


def test_the_page_of_an_arriving_batch_opens(staff):
    batch_id = batch_of({})
    Batch.objects.update(moving_from="east", moving_to="default")

    assert staff.get(batch_url(batch_id)).status_code == 200


def test_staff_who_see_a_tenant_but_none_of_its_runs_do_not_see_its_batches(staff, monkeypatch):
    own, hidden = batch_of({}), batch_of({}, tenant_id="globex")
    all_runs, all_tenants = RunAdmin.get_queryset, PartitionAdmin.get_queryset
    monkeypatch.setattr(RunAdmin, "get_queryset", lambda *args: all_runs(*args).filter(scope_key="acme"))
    monkeypatch.setattr(PartitionAdmin, "get_queryset", lambda *args: all_tenants(*args).exclude(pk="other"))

    assert [is_missing(staff.get(batch_url(each))) for each in (own, hidden)] == [False, True]


def test_one_request_changes_a_bounded_number_of_runs_and_can_be_repeated(staff, monkeypatch):
    monkeypatch.setattr("tenantfair.admin.batches.RUNS_PER_REQUEST", 3)
    chosen = [batch_of({}, {}) for _ in range(2)]

    first = messages_of(act(staff, "cancel_batches", *chosen, post="yes"))
    assert Run.objects.filter(status="cancelled").count() == 3
    assert first[-1] == "One request cannot change more runs. Repeat the action for the others."

    act(staff, "cancel_batches", *chosen, post="yes")
    assert Run.objects.filter(status="cancelled").count() == 4


def test_the_search_finds_the_digits_that_the_list_shows(staff):
    wanted, _other = batch_of({}), batch_of({})

    assert listed(staff, f"{LIST}?q={wanted.hex[-8:]}") == [wanted]


@pytest.mark.parametrize(("member", "is_offered"), [({}, False), (FAILED, True), (POISONED, True)])
def test_a_retry_is_offered_only_if_a_member_can_be_retried(staff, member, is_offered):
    assert ("retry_batches" in staff.get(batch_url(batch_of({}, member))).text) == is_offered


def test_a_failed_batch_without_a_button_to_retry_it_advises_a_new_one(staff):
    batch_id = batch_of(FAILED | {"status": "cancelled"})

    text = page_of(staff.get(batch_url(batch_id))).text

    assert "None of its runs can be retried. Enqueue a new batch instead." in text
    assert "Retry th" not in text


def test_the_cancel_of_a_batch_without_unfinished_runs_says_that_it_was_cancelled(admin_client):
    policy_in_force()
    member = runs.NewRun(task=echo, tenant_id="acme")
    batch_id = runs.enqueue_batch([member], then=[member])
    # Its task has yet to stop, which keeps the batch open.
    runs.cancel(claim(1).leases[0].run_id)

    fields = {"action": "cancel_batches", "_selected_action": batch_id, "post": "yes"}
    answer = admin_client.post("/admin/tenantfair/batch/", fields, follow=True)

    assert messages_of(answer) == ["1 batch was cancelled."]
