"""The rules that hold for each address and action of the admin, which are found from its URL patterns."""

import re
from contextlib import contextmanager
from datetime import timedelta
from itertools import product
from types import ModuleType
from urllib.parse import quote

import pytest
from django.contrib import admin
from django.contrib.auth.models import Permission, User
from django.db import connection, transaction
from django.db.models.functions import Now
from django.urls import path, reverse
from django.utils import timezone, translation

from tenantfair import audit, policy
from tenantfair.admin.base.links import quoted_id
from tenantfair.models import AuditEntry, Batch, Partition, PeriodicTask, Policy, Run, WorkerStatus
from tenantfair.monitoring import activity
from tests.support.admin_crawl import HIDDEN_CAP, MARK, crawl, give_hidden_relatives
from tests.support.admin_pages import Page, is_missing, person, versions_at
from tests.support.factories import STATES, policy_in_force, run_in, worker_status

pytestmark = [pytest.mark.slow, pytest.mark.django_db]

PAGES = {
    model._meta.model_name: page
    for model, page in admin.site._registry.items()
    if model._meta.app_label == "tenantfair"
}
# The permissions of which each opens a model's pages.
VIEWERS = {name: {f"view_{name}"} for name in PAGES} | {
    "dashboard": {"view_dashboard", "view_partition", "override_cap"},
    "partition": {"view_partition", "override_cap"},
    "policy": {"view_policy", "change_policy"},
    "periodictask": {f"{verb}_periodictask" for verb in ("view", "add", "change", "delete")},
}
# The permission for each action or view that changes something.
CHANGERS = {
    "run cancel_runs": "cancel_run",
    "run cancel_matching": "cancel_run",
    "run retry_runs": "retry_run",
    "run retry_matching": "retry_run",
    "batch cancel_batches": "cancel_run",
    "batch retry_batches": "retry_run",
    "partition add": "override_cap",
    "partition change": "override_cap",
    "partition reset_overrides": "override_cap",
    "partition set_overrides": "override_cap",
    "partition pause_scopes": "override_cap",
    "partition resume_scopes": "override_cap",
    "partition remove": "remove_tenant",
    "policy change": "change_policy",
    "task pause": "change_policy",
    "queue pause": "change_policy",
    "queue limit": "change_policy",
    "lease reap": "reap_lease",
    "lease gates": "change_policy",
    "workerstatus drain_workers": "drain_worker",
    "periodictask add": "add_periodictask",
    "periodictask change": "change_periodictask",
    "periodictask run_now": "change_periodictask",
    "periodictask delete": "delete_periodictask",
    "periodictask delete_selected": "delete_periodictask",
}
# Further lists, and the filter that an action on all matching runs needs.
QUERIES = {
    "run changelist": ["", "?state=running", "?state=due", "?state=failed_or_poisoned", "?period=day"],
    "run cancel_matching": ["?state=due"],
    "run retry_matching": ["?state=failed&period=hour"],
    "partition changelist": ["", "?o=2", "?o=4", "?load=unfinished", "?load=paused"],
    "task changelist": ["", "?task=acme.acme"],
    "dashboard changelist": ["", "?period=day"],
}
TYPED = {
    "partition add": {"tenant": "newcomer", "max_active": 3},
    "partition change": {"max_active": 3},
    "partition set_overrides": {"cap": 3},
    "policy change": {"max_active": 3},
    "queue limit": {"cap": 3},
    "periodictask add": {
        "tenant": "acme",
        "name": "new",
        "task": "tests.support.tasks.add",
        "args": "[1, 2]",
        "every": 60,
    },
    "periodictask change": {"task": "tests.support.tasks.add", "args": "[1, 2]"},
}
SETTINGS = (Policy, Partition, PeriodicTask)
WORK = (Run, Batch, WorkerStatus)
# They add or remove a row of those tables, or change only its counters.
OVERWRITE_NOTHING = {"partition add", "partition remove", "periodictask add", "periodictask run_now"}
OVERWRITE_NOTHING |= {name for name in CHANGERS if name.startswith(("run ", "batch ", "lease reap"))}
SECRET = "4111-1111"


class Tenant:
    """A tenant with rows in every table. All its texts contain its name."""

    def __init__(self, name, worker):
        self.name = name
        now = timezone.now()
        texts = {"tenant_id": name, "task_path": f"{name}.{name}", "queue_name": name, "args": [SECRET]}
        texts["errors"] = [{"exception_class_path": f"{name}.{name}", "traceback": f"{SECRET} {name}"}]
        times = {
            "failed": {"finished_at": now},
            "poisoned": {"poisoned_at": now, "poison_reason": name},
            "claimed": {"claimed_by": worker.worker_id, "worker_ids": [worker.worker_id]},
        }
        self.runs = {state: run_in(state, **texts, **times.get(state, {})) for state in STATES}
        worker.run_ids.append(str(self.runs["claimed"].run_id))
        worker.busy += 1
        worker.save()
        tally = activity.Tally(starts=3, total_wait=2, max_wait=1)
        tally.add_failure(name, name)
        activity.record(tally, age=timedelta(minutes=2))
        with audit.acting_as(name):
            policy.put_override(name, 5)
        periodic = PeriodicTask.objects.create(tenant=name, name=name, task=name, every=60, last_error=name)
        # So that its next tick does not pass while a test compares pages.
        PeriodicTask.objects.update(open_from=now + timedelta(hours=12))
        batch = Batch.objects.create(scope_key=name, stages=[[SECRET]], on_failure=SECRET)
        run_in("poisoned", **texts, batch_id=batch.pk, batch_stage=0)
        connection.cursor().execute("SELECT tenantfair_fold()")
        self.names = {"task": texts["task_path"], "queue": name}
        self.ids = {
            "batch": batch.pk,
            "run": self.runs["failed"].pk,
            "partition": name,
            "policy": 1,
            "workerstatus": worker.pk,
            "periodictask": periodic.pk,
            "auditentry": AuditEntry.objects.latest("id").pk,
            "lease": self.runs["claimed"].run_id,
        }

    def requests(self, models=PAGES):
        """Yield a name, an address and the fields to post, or None to get, for each view and action."""
        for model in models:
            page = PAGES[model]
            for pattern in (pattern for pattern in page.get_urls() if pattern.name):
                name = f"{model} {pattern.name.removeprefix('tenantfair_').removeprefix(f'{model}_')}"
                ids = [quoted_id(str(self.ids[model]))] if pattern.pattern.converters else []
                for query in QUERIES.get(name, [""]):
                    yield name, reverse(f"admin:{pattern.name}", args=ids) + query, None
            listed = reverse(f"admin:tenantfair_{model}_changelist")
            own = {"lease": ["reap", "gates"], "periodictask": ["delete_selected"]}.get(model, [])
            for action in [*page.actions, *own]:
                chosen = self.runs["queued"].pk if action == "cancel_runs" else self.ids[model]
                fields = {"action": action, "_selected_action": chosen}
                fields |= {"expected_version": 0} if action == "gates" else {}
                yield f"{model} {action}", listed, fields
            if model in {"task", "queue"}:
                yield f"{model} pause", listed, {"_pause": "", "name": self.names[model]}
            if model == "queue":
                yield "queue limit", f"{listed}?limit={quote(self.name)}", None


def send(client, url, fields):
    """Return the answer to a request, and undo what the request changed."""
    with undone():
        return client.get(url) if fields is None else client.post(url, fields)


@contextmanager
def undone():
    with transaction.atomic():
        yield
        transaction.set_rollback(True)


def stored(models=(*SETTINGS, *WORK, AuditEntry)):
    return [list(model.objects.order_by("pk").values()) for model in models]


def staff_without(*missing, name="staff"):
    every = Permission.objects.filter(content_type__app_label="tenantfair").values_list("codename", flat=True)
    return person(*set(every) - set(missing), name=name)


def serve(settings, models, limited=(), **options):
    """Replace Django's site by one with these models. The `limited` ones show only the tenant acme."""
    site, urls = admin.AdminSite(name="house"), ModuleType("urls")
    for name in models:
        base, column = type(PAGES[name]), "tenant" if name == "periodictask" else "scope_key"

        def get_queryset(self, request, base=base, column=column):
            return base.get_queryset(self, request).filter(**{column: "acme"})

        methods = {"get_queryset": get_queryset} if name in limited else {}
        site.register(PAGES[name].model, type("HouseAdmin", (base,), methods), **options.get(name, {}))
    vars(urls)["urlpatterns"] = [path("admin/", site.urls)]
    settings.ROOT_URLCONF = urls


@pytest.fixture
def worker():
    policy_in_force(reaper_enabled=True, reaper_dry_run_only=False)
    # A report from the future stays fresh, however long the test takes.
    return worker_status(threads=9, seen_at=Now() + timedelta(hours=1))


@pytest.fixture
def acme(worker):
    return Tenant("acme", worker)


@pytest.mark.parametrize("model", PAGES)
def test_no_other_permission_opens_a_models_pages(acme, model):
    client = staff_without(*VIEWERS[model])

    for _name, url, fields in acme.requests([model]):
        assert client.get(url).status_code == client.post(url, fields).status_code == 403, url


def filled_in(client, name, url, fields):
    """Return what a browser would post to make a change, from the page as it is now."""
    if name == "periodictask run_now":
        PeriodicTask.objects.update(task="tests.support.tasks.add", args=[1, 2])
    if name == "partition resume_scopes":
        policy.pause("acme")
    form = Page(send(client, url, fields).content.decode()).fields
    form = {"missed": "skip", **form, **(fields or {}), **TYPED.get(name, {}), "post": "yes"}
    form |= versions_at(client, url) if fields else {}
    return {} if name.endswith("changelist") else form


def test_each_change_needs_its_permission_and_a_post_and_is_in_the_history(acme):
    trusted = staff_without()
    lacking = {needed: staff_without(needed, name=needed) for needed in set(CHANGERS.values())}
    changed, recorded = set(), set()
    for name, url, fields in acme.requests():
        with undone():
            form, before = filled_in(trusted, name, url, fields), stored()
            trusted.get(url, {**fields, "post": "yes"} if fields else None)
            assert stored() == before, name
            if name in CHANGERS:
                lacking[CHANGERS[name]].post(url, form)
                assert stored() == before, name
            trusted.post(url, form)
            changed |= {name} if stored() != before else set()
            recorded |= {name} if AuditEntry.objects.filter(actor="staff") else set()

    assert changed == recorded == CHANGERS.keys()


def test_a_second_click_changes_nothing_and_is_no_error(acme):
    client = staff_without()
    for name, url, fields in (each for each in acme.requests() if each[0] in CHANGERS):
        with undone():
            form = filled_in(client, name, url, fields)
            client.post(url, form, follow=True)
            before = stored(SETTINGS + WORK)

            second = client.post(url, form, follow=True)

            assert second.status_code == 200, name
            # A removal goes on where it had to stop.
            assert stored(SETTINGS + WORK) == before or name == "partition remove", name
            assert "Nothing was saved" not in second.text, name


def pause_everything(**until):
    policy.pause("acme", **until)
    policy.pause_queue("acme", **until)
    policy.pause_task("acme.acme")
    policy.pause_domain()


def change_every_setting(**until):
    """Do what another operator could. Each pause is a new one."""
    policy.put_override("acme", 7)
    policy.put_default(7)
    policy.put_reaper(enabled=True, dry_run_only=True)
    policy.limit_queue("acme", cap=7)
    PeriodicTask.objects.update(enabled=False)
    policy.resume("acme")
    policy.resume_queue("acme")
    policy.resume_task("acme.acme")
    policy.resume_domain()
    pause_everything(**until)


def settings_without_versions():
    """Leave out what a pause on top of another changes, so that no older page can end it."""
    rows = (row for table in stored(SETTINGS) for row in table)
    return [{name: row[name] for name in row if not name.endswith(("version", "updated_at"))} for row in rows]


def test_no_form_overwrites_a_setting_that_has_changed_since_it_was_shown(acme):
    client, checked = staff_without(), set()
    for name, url, fields in acme.requests():
        with undone():
            form, before = filled_in(client, name, url, fields), stored(SETTINGS)
            with undone():
                client.post(url, form)
                if stored(SETTINGS) == before or name in OVERWRITE_NOTHING:
                    continue
            change_every_setting()
            read = settings_without_versions if "pause" in name else lambda: stored(SETTINGS)
            before = read()

            answer = client.post(url, form, follow=True)

            assert read() == before, name
            # The other operator has done just what these pauses ask for.
            assert "changed in the meantime" in answer.text or "pause" in name, name
            checked.add(name.split()[0])

    assert checked == {"partition", "policy", "task", "queue", "lease", "periodictask"}


def test_no_old_page_ends_a_newer_pause_even_after_a_mistake_in_its_form(acme):
    client, resumed, corrected = staff_without(), set(), set()
    pause_everything()

    def versions(form):
        return {name: value for name, value in form.items() if "expected_version" in name}

    for name, url, fields in acme.requests():
        with undone():
            shown = send(
                client, url, fields if name.startswith("partition") and "_scopes" not in name else None
            )
            form = {**Page(shown.text).fields, **(fields or {}), **TYPED.get(name, {}), "post": "yes"}
            if name not in CHANGERS or name.endswith("add") or not versions(form):
                continue
            change_every_setting()
            before = stored(SETTINGS)
            if 'name="_resume"' in shown.text or "resume" in name:
                as_shown = {**Page(shown.text).fields, **(fields or {}), "_resume": ""}
                as_shown.pop("_pause", None)
                # Only the pause is out of date.
                as_shown |= {"max_active": 7} if "max_active" in as_shown else {}
                assert "it is now paused" in client.post(url, as_shown, follow=True).text, name
                resumed.add(name)
            typed = {"reason"} if "pause" in name else {"cap", "max_active", "every"} & form.keys()
            answer = client.post(url, form | dict.fromkeys(typed, "x" * 201)) if typed else None
            if answer is not None and "errorlist" in answer.text:
                assert versions(Page(answer.text).fields) == versions(form), name
                corrected.add(name)
            assert stored(SETTINGS) == before, name

    assert resumed == {
        "partition change",
        "partition resume_scopes",
        "policy change",
        "queue pause",
        "task pause",
    }
    assert corrected == {name for name in CHANGERS if name.endswith(("change", "pause", "limit"))} | {
        "partition set_overrides",
        "partition pause_scopes",
    }


def test_list_editable_works_or_is_refused_by_the_check():
    def ids(page):
        edited = type("Edited", (type(page),), {"list_editable": ["any"]})(page.model, admin.site)
        return {error.id for error in edited.check()}

    assert [name for name, page in PAGES.items() if "tenantfair.E015" not in ids(page)] == ["periodictask"]


def test_text_stays_text_and_payloads_need_their_permission(worker):
    name = "<x-a>\"x-b='"
    WorkerStatus.objects.update(worker_id=name, host=name, version=name, queues=[name])
    worker.refresh_from_db()
    tenant = Tenant(name, worker)
    policy.pause(name)
    policy.pause_queue(name)
    trusted, plain = staff_without(name=name), staff_without("view_payload")
    runs = [
        ("run", reverse("admin:tenantfair_run_change", args=[one.pk]), None) for one in tenant.runs.values()
    ]
    shown_by = set()

    for view, url, fields in [*tenant.requests(), *runs]:
        with undone():
            response = (
                trusted.get(url, follow=True) if fields is None else trusted.post(url, fields, follow=True)
            )
        html = response.content.decode()
        assert not re.search('<x-a|"x-b', html), view
        assert response.status_code != 200 or Page(html).forbidden == [], view
        assert str(tenant.runs["claimed"].claim_token) not in html, view
        assert SECRET not in send(plain, url, fields).content.decode(), view
        if "&lt;x-a" in html.partition('id="content"')[2]:
            shown_by.add(view.split()[0])

    assert shown_by == PAGES.keys()


def reading(response):
    """Return what a page says, without what changes from one second to the next."""
    page = Page(response.content.decode())
    # A duration is one match, because "59 s" becomes "1 min".
    times = r"(\d+ (d|h|min) )?\d+ (d|h|min|s)\b|[\d-]+ [\d:+]{8,}"
    return response.status_code, re.sub(times, "", page.text), page.links


@pytest.mark.parametrize(
    "limited", [("run", "partition"), ("run",), ("partition",)], ids=["both", "runs", "tenants"]
)
def test_limited_staff_learn_nothing_of_another_tenant(acme, worker, settings, limited):
    serve(settings, PAGES, [*limited, "periodictask"])
    client = staff_without()
    # The pages of a model that the host has not limited show all its rows, as the host's own would.
    unlimited = {"run", "partition"} - set(limited)
    kept = {"partition overview", "partition remove"}

    def requests(tenant):
        return [each for each in tenant.requests() if each[0] in kept or each[0].split()[0] not in unlimited]

    own = requests(acme)
    before = [reading(send(client, url, fields)) for _name, url, fields in own]
    rival = Tenant("rival", worker)
    policy.pause("rival")

    for (name, url, fields), earlier in zip(own, before, strict=True):
        assert reading(send(client, url, fields)) == earlier, (name, url)
    for name, url, fields in (
        each for each in requests(rival) if each not in own and CHANGERS.get(each[0]) != "change_policy"
    ):
        before = stored()
        answer = client.post(url, {**(fields or {}), "post": "yes"})
        assert name == "lease reap" or is_missing(answer), name
        assert stored() == before, name
        assert fields or is_missing(client.get(url)), name
    for model in ("dashboard", "batch", "lease", "workerstatus", "auditentry"):
        assert b"acme" in client.get(reverse(f"admin:tenantfair_{model}_changelist")).content, model


@pytest.mark.parametrize("has_many_databases", [False, True])
def test_limited_staff_read_nothing_of_a_parent_a_neighbour_or_a_former_holder(
    request, worker, settings, admin_client, has_many_databases
):
    if has_many_databases:
        request.getfixturevalue("east")
    give_hidden_relatives(admin_client, "acme")
    acme = Tenant("acme", worker)
    assert MARK in admin_client.get("/admin/tenantfair/partition/acme/history/").text
    serve(settings, PAGES, ["run", "partition", "periodictask"])
    starts = [url for _name, url, fields in acme.requests() if fields is None]

    seen = crawl(staff_without(), starts)

    assert len(seen) > len(starts)
    assert [url for url, html in seen.items() if MARK in html or HIDDEN_CAP.search(html)] == []


@pytest.mark.parametrize(("model", "text"), [("auditentry", b"acme"), ("dashboard", b"1 lease has expired")])
def test_limited_staff_need_only_the_permission_of_a_combined_page(acme, settings, model, text):
    serve(settings, PAGES, ["run", "partition"])

    assert text in person(f"view_{model}").get(f"/admin/tenantfair/{model}/").content


@pytest.mark.parametrize("model", PAGES)
def test_no_query_is_a_server_error(acme, model):
    client = staff_without()
    values = ("", "\0", "-1.3.99", "9" * 30, "9999-12-31T23:59-23:00")
    urls = {url.partition("?")[0]: name for name, url, _fields in acme.requests([model])}

    for url, view in urls.items():
        names = {"_to_field", "period"} if view.endswith(("change", "dashboard changelist")) else set()
        if view.endswith(("changelist", "cancel_matching")) and model != "dashboard":
            names = {"q", "o", "p", *PAGES[model].list_parameters}
        for name, value in product(names, values):
            assert client.get(url, {name: value}).status_code < 500, (url, name, value)


def open_every_page(tenant, models=PAGES):
    client = staff_without()
    for name, url, fields in tenant.requests(models):
        response = send(client, url, fields)
        assert response.status_code in {200, 302, 403, 404}, name
        assert response.status_code < 400 or not name.endswith("changelist"), name
        form = Page(response.content.decode()).fields
        if response.status_code == 200 and name in CHANGERS:
            assert send(client, url, form).status_code in {200, 302}, name


@pytest.mark.parametrize("use_tz", [True, False])
def test_pages_work_with_a_hosts_settings(worker, settings, monkeypatch, use_tz):
    settings.USE_TZ, settings.TIME_ZONE, settings.USE_THOUSAND_SEPARATOR = use_tz, "Asia/Kathmandu", True
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    # A custom user model may be named by a number.
    monkeypatch.setattr(User, "get_username", lambda user: user.pk)
    worker.refresh_from_db()

    with translation.override("de"):
        open_every_page(Tenant("acme", worker))


@pytest.mark.parametrize("model", PAGES)
def test_a_models_pages_work_alone_on_a_site(acme, settings, model):
    serve(settings, [model])

    open_every_page(acme, [model])


def test_a_subclass_can_list_the_fields_of_a_page_as_columns(acme, settings):
    run = ("short_id", "standing", "scope", "task", "failed_attempts", "enqueued_at", "finished_at")
    tenant = ("scope", "cap", "queued", "admitted_ready", "admitted_claimed", "debt", "unfinished")
    tenant += ("oldest_wait", "ring_position", "grants")
    options = {
        "run": {"list_display": run, "list_filter": ()},
        "partition": {"list_display": tenant, "actions": ("reset_overrides",)},
    }
    serve(settings, ["run", "partition", "policy"], ["run"], **options)

    open_every_page(acme, ["run", "partition"])


@pytest.mark.parametrize("model", ["partition", "run", "batch", "periodictask"])
def test_every_page_opens_for_staff_whose_admin_returns_none(acme, monkeypatch, model):
    policy.pause("acme")
    every_row = PAGES[model].get_queryset
    monkeypatch.setattr(PAGES[model], "get_queryset", lambda request: every_row(request).none())

    client = staff_without()
    for name, url, fields in acme.requests():
        assert send(client, url, fields).status_code < 500, name
    assert client.get(reverse("admin:tenantfair_dashboard_changelist")).status_code == 200
