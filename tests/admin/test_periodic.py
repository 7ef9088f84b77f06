"""Staff edit periodic tasks within their permissions and tenants, and mistakes are form errors."""

import sys

import pytest
from django.db.models import Q
from django.urls import reverse

from tenantfair import policy
from tenantfair.admin.base.markup import exact_time
from tenantfair.models import AuditEntry, PeriodicTask, Run
from tenantfair.periodic import fire_due
from tests.admin.limited_urls import AcmePeriodicTaskAdmin
from tests.admin.test_every_page import PAGES, serve
from tests.periodic.support import HERE, REPORT, at, configure, daily, row
from tests.support.admin_pages import ask, is_missing, messages_of, page_of, person, versions_at
from tests.support.factories import run_in
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db

ALL = [f"{verb}_periodictask" for verb in ("view", "add", "change", "delete")]
TYPED = {
    "tenant": "acme",
    "name": "daily",
    "task": REPORT,
    "cron": "0 6 * * *",
    "missed": "once",
    "enabled": "on",
}


def url(view, *args):
    return reverse(f"admin:tenantfair_periodictask_{view}", args=args)


def errors_of(response):
    assert response.status_code == 200
    return dict(response.context["adminform"].form.errors)


def test_a_row_is_added_fired_shown_and_deleted():
    client = person(*ALL)
    assert page_of(client.get(url("add"))).forbidden == []
    assert client.post(url("add"), TYPED | {"timezone": "UTC", "kwargs": '{"days": 7}'}).status_code == 302
    task = PeriodicTask.objects.get()
    assert (task.args, task.kwargs) == ([], {"days": 7})

    fire_due(using="default", now=at("2090-01-01 06:00"))

    listed, page = (
        client.get(url("changelist") + "?q=acme&enabled__exact=1"),
        client.get(url("change", task.pk)),
    )
    assert exact_time(at("2090-01-02 06:00")) in listed.text
    assert all(exact_time(at(f"2090-01-0{day} 06:00")) in page.text for day in (1, 2))
    deletion = url("delete", task.pk)
    assert client.post(deletion, page_of(client.get(deletion)).fields).status_code == 302
    assert not PeriodicTask.objects.exists()


@pytest.mark.parametrize(
    ("field", "typed"),
    [
        *(("task", path) for path in ("os.system", f"{HERE}.not_a_task", "nothing", "", "a.tasks.b\0")),
        *(("cron", text) for text in ("61 * * * *", "", "0 0 30 2 *")),
        *(("every", text) for text in ("0", "ten", "9" * 20, "6M", "1.5s", "1.000")),
        ("timezone", "Mars/Base"),
        *(("tenant", text) for text in ("", " acme")),
        *(("args", text) for text in ("[1, 2]", "{}", "[", "[NaN]", '["\\u0000"]', "[" * 100_000)),
        *(("kwargs", text) for text in ("[1]", '""x')),
        ("missed", "all"),
    ],
    ids=lambda value: repr(value[:20]),
)
def test_a_mistake_is_one_error_at_its_field(field, typed):
    errors = errors_of(person(*ALL).post(url("add"), TYPED | {field: typed}))
    assert {name: len(messages) for name, messages in errors.items()} == {field: 1}
    assert not PeriodicTask.objects.exists()


@pytest.mark.parametrize(
    ("typed", "permissions", "warnings"),
    [
        ("acme", [], []),
        ("ACME", ["view_partition"], ['No run has named the tenant "ACME" so far. Did you mean "acme"?']),
        ("ac\u200bme", [], ['No run has named the tenant "ac\\u200bme" so far.']),
    ],
)
def test_a_tenant_that_no_run_has_named_is_saved_with_a_warning(typed, permissions, warnings):
    run_in("queued")
    policy.inspect_many(["acme"])  # Counts the run inside the test's transaction.
    response = person(*ALL, *permissions).post(url("add"), TYPED | {"tenant": typed}, follow=True)
    assert messages_of(response)[:-1] == warnings
    assert PeriodicTask.objects.get().tenant == typed


def test_invisible_characters_in_a_tenant_are_shown_escaped():
    task, client = row(tenant="ac\u202eme"), person("view_periodictask")
    for address in (url("changelist"), url("change", task.pk)):
        text = page_of(client.get(address)).text
        assert '"ac\\u202eme"' in text
        assert "\u202e" not in text


def test_the_list_reads_no_arguments():
    row(args=[7])
    response, statements = ask(person(*ALL), url("changelist"))
    assert "daily" in page_of(response).text
    assert [each for each in statements if '"args"' in each or '"kwargs"' in each] == []


def test_a_name_is_unique_for_a_tenant():
    row()
    assert errors_of(person(*ALL).post(url("add"), TYPED)).keys() == {"__all__"}


def test_the_form_imports_no_stray_module_and_obeys_task_modules(settings):
    client = person(*ALL)
    assert errors_of(client.post(url("add"), TYPED | {"task": "this.s"})).keys() == {"task"}
    assert "this" not in sys.modules
    settings.TENANTFAIR = {**settings.TENANTFAIR, "TASK_MODULES": ["shop"]}
    assert errors_of(client.post(url("add"), TYPED)).keys() == {"task"}


def test_a_viewer_changes_nothing_and_sees_arguments_only_with_view_payload():
    task = row(args=["secret"])
    client = person("view_periodictask")
    assert "secret" not in page_of(client.get(url("change", task.pk))).text
    for address in (url("add"), url("change", task.pk), url("delete", task.pk)):
        assert client.post(address, TYPED).status_code == 403
    trusted = person("view_periodictask", "view_payload", name="trusted")
    assert "secret" in page_of(trusted.get(url("change", task.pk))).text


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_neither_see_nor_enter_another_tenant(monkeypatch):
    monkeypatch.setattr(AcmePeriodicTaskAdmin, "schedulable_tasks", [REPORT])
    own, other = row(), row(tenant="globex")
    client = person(*ALL)
    assert "globex" not in page_of(client.get(url("changelist"))).text
    assert is_missing(client.post(url("change", other.pk), TYPED))
    for address in (url("add"), url("change", own.pk)):
        fields = TYPED | versions_at(client, address)
        assert errors_of(client.post(address, fields | {"tenant": "globex"})).keys() == {"tenant"}
    assert client.post(url("add"), TYPED | {"name": "second"}).status_code == 302
    assert sorted(PeriodicTask.objects.values_list("tenant", flat=True)) == ["acme", "acme", "globex"]


@pytest.mark.parametrize(
    ("typed", "stored", "warnings"),
    [
        ({"cron": "@daily"}, ("0 0 * * *", None), 0),
        ({"cron": "", "every": "15 min"}, ("", 900), 0),
        ({"cron": "", "every": "3,600"}, ("", 3600), 0),
        ({"cron": "*/90 * * * *"}, ("*/90 * * * *", None), 1),
    ],
)
def test_a_schedule_is_taken_as_it_is_typed(typed, stored, warnings):
    response = person(*ALL).post(url("add"), TYPED | typed, follow=True)
    assert PeriodicTask.objects.values_list("cron", "every").get() == stored
    assert sum("enter an interval instead" in message for message in messages_of(response)) == warnings


def test_the_list_has_both_kinds_with_their_errors_outcomes_and_runs(settings):
    configure(settings, broken=daily(tenants=f"{HERE}.raises"), unseen=daily())
    row(name="off", enabled=False)
    row(name="failing", tenant="globex", open_from=at("2020-01-01"), check_at=at("2020-01-01"))
    fire_due(using="default", now=at("2020-01-01 06:00"))
    configure(settings, broken=daily(tenants=f"{HERE}.raises"), new=daily())
    Run.objects.update(failures=1)

    page = page_of(person("view_periodictask", "view_run").get(url("changelist")))

    for text in ("LookupError", "overdue", "No worker has this entry yet.", "1 of the last 1 failed"):
        assert text in page.text
    assert "None" not in page.text
    assert "Run now" not in page.text
    assert any(link.endswith(f"run/?scope=globex&task={REPORT}") for link in page.links)


def test_run_now_gives_a_row_a_run_that_counts_as_its_last_and_leaves_its_ticks():
    chosen = [row(enabled=False), row(name="keyed", task=f"{HERE}.single"), row(name="gone", task="a.gone")]
    fields = {"action": "run_now", "_selected_action": [each.pk for each in chosen], "post": "yes"}
    client = person(*ALL)
    client.post(url("changelist"), fields, follow=True)

    error, summary = messages_of(client.post(url("changelist"), fields, follow=True))

    assert error.startswith('"gone" could not be run')
    assert summary == "1 run was enqueued. Left out, because an unfinished run has the unique key: 1."
    stored = PeriodicTask.objects.get(name="daily")
    runs = Run.objects.filter(task_path=REPORT, tick__isnull=False).order_by("-pk")
    assert (stored.last_runs, stored.last_tick_at) == ([str(run.run_id) for run in runs], None)
    assert AuditEntry.objects.filter(action="run_now", actor="staff", scope_key="acme").count() == 6


def test_run_now_fires_an_entry_for_each_tenant_after_a_question(settings):
    configure(settings, a=daily(tenants=f"{HERE}.three"), b=daily(tenants=f"{HERE}.bad_query"))
    client, address = person(*ALL), url("run_entry") + "?name="

    assert person("view_periodictask", name="viewer").post(address + "a").status_code == 403
    assert is_missing(client.post(address + "c"))
    assert client.get(address + "a").status_code == 200
    assert not Run.objects.exists()
    assert messages_of(client.post(address + "a", follow=True)) == ["3 runs were enqueued."]
    assert messages_of(client.post(address + "b", follow=True))[0] == '"b" could not be run: DataError'
    assert sorted(Run.objects.values_list("tenant_id", flat=True)) == ["7", "acme", "globex"]


@pytest.mark.parametrize("limited", ["periodictask", "run"])
def test_limited_staff_neither_see_nor_run_the_entries(settings, limited):
    configure(settings, secret=daily())
    serve(settings, PAGES, [limited])
    client = person(*ALL)

    assert "secret" not in client.get(url("changelist")).text
    assert client.post(url("run_entry") + "?name=secret").status_code == 403


@pytest.mark.urls("tests.admin.limited_urls")
@pytest.mark.parametrize(
    ("view", "typed", "listed"),
    [
        ("add", {"task": REPORT}, REPORT),
        ("change", {"task": echo.module_path}, echo),
        ("change", {"args": "[7]"}, REPORT),
        ("change", {"kwargs": '{"days": 7}'}, REPORT),
    ],
)
def test_limited_staff_set_only_the_schedulable_tasks(monkeypatch, view, typed, listed):
    client, address = person(*ALL), url(view, *[row().pk] if view == "change" else [])
    stored = list(PeriodicTask.objects.values())
    fields = TYPED | typed | versions_at(client, address)
    ((field, (message,)),) = errors_of(client.post(address, fields)).items()
    assert (field, "schedulable_tasks" in message) == (*typed, True)
    assert list(PeriodicTask.objects.values()) == stored

    monkeypatch.setattr(AcmePeriodicTaskAdmin, "schedulable_tasks", [listed])
    assert client.post(address, fields).status_code == 302


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_change_the_schedule_of_any_task():
    address = url("change", row(kwargs={"days": 7}).pk)
    client = person(*ALL)
    client.post(
        address, TYPED | versions_at(client, address) | {"cron": "0 9 * * *", "kwargs": '{ "days":7 }'}
    )
    assert PeriodicTask.objects.get().cron == "0 9 * * *"


@pytest.mark.urls("tests.admin.limited_urls")
@pytest.mark.parametrize(
    ("limit", "added"),
    [
        (~Q(tenant="globex"), 0),
        (Q(tenant="acme") | Q(name="shared"), 0),
        (~Q(tenant=""), 1),
        (~Q(tenant__in=[""]), 1),
        (~Q(pk=0), 1),
        (Q(enabled=True), 1),
    ],
)
def test_any_filter_that_names_a_tenant_limits_the_tasks(monkeypatch, limit, added):
    monkeypatch.setattr(AcmePeriodicTaskAdmin, "get_queryset", lambda *_: PeriodicTask.objects.filter(limit))
    person(*ALL).post(url("add"), TYPED)
    assert PeriodicTask.objects.count() == added


def test_the_refusal_of_a_schedule_without_a_tenant_names_the_setting():
    (message,) = errors_of(person(*ALL).post(url("add"), TYPED | {"tenant": ""}))["tenant"]
    assert "TENANTFAIR['PERIODIC']" in message


@pytest.mark.parametrize(
    ("field", "typed", "reason"),
    [
        ("cron", "0 24 * * *", "bad hour. Use 0 to 23"),
        ("cron", "0 22-2 * * *", "ranges from low to high"),
        ("cron", "0 0 30 2 *", "days that the month has"),
        ("cron", "0 6 * *", "five fields"),
        *(("timezone", typed, "Did you mean 'Europe/Berlin'?") for typed in ("europe/berlin", "Berlin")),
        ("timezone", "GMT+2", "no time zone has this name. Use a region"),
        ("args", "[1, 2]", "too many positional arguments"),
        pytest.param("args", f'["{"x" * 300_000}"]', "MAX_PAYLOAD_BYTES", id="large"),
    ],
    ids=lambda value: value[:20],
)
@pytest.mark.usefixtures("small_payloads")
def test_a_refusal_says_what_is_wrong(admin_client, field, typed, reason):
    (error,) = errors_of(admin_client.post(url("add"), TYPED | {field: typed}))[field]

    assert reason in error
