"""The admin names tenants by TENANT_MODEL: in one query, as text, and only to staff who may view it."""

import logging
import re
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier
from types import ModuleType
from uuid import UUID, uuid4

import psycopg
import pytest
from django.apps import apps
from django.contrib import admin
from django.contrib.admin.models import LogEntry
from django.contrib.auth.models import Permission, User
from django.contrib.contenttypes.models import ContentType
from django.db import connection, connections, models
from django.test.utils import CaptureQueriesContext, isolate_apps
from django.urls import path
from django.utils.safestring import mark_safe

from tenantfair import policy
from tenantfair.admin.base import names, tenant_rows
from tenantfair.models import AuditEntry, Run
from tests.admin.test_every_page import PAGES, Tenant, send, staff_without, worker  # noqa: F401 - a fixture
from tests.support.admin_pages import (
    DASHBOARD_URL,
    Page,
    messages_of,
    page_of,
    partition_url,
    partitions_url,
    runs_url,
)
from tests.support.factories import policy_in_force, run_in

pytestmark = pytest.mark.django_db

ACME = "5bd20866-3478-4c1e-9d5a-a1d4c6f09e37"
with isolate_apps("django.contrib.auth"):

    class Region(models.Model):
        name = models.TextField()

        class Meta:
            app_label, db_table = "auth", "crm_region"

        def __str__(self):
            return self.name

    class Firm(models.Model):
        id = models.UUIDField(primary_key=True, default=uuid4)
        number = models.IntegerField(unique=True, null=True)
        slug = models.TextField(unique=True, null=True)  # noqa: DJ001
        name = models.TextField()
        region = models.ForeignKey(Region, models.CASCADE, null=True)

        class Meta:
            app_label, db_table = "auth", "crm_firm"

        def __str__(self):
            return f"{self.name} in {self.region}" if self.region_id else self.name


class FirmAdmin(admin.ModelAdmin):
    search_fields = ("name",)
    list_select_related = ("region",)


def create_tables(alias="default"):
    with connections[alias].schema_editor() as editor:
        editor.create_model(Region)
        editor.create_model(Firm)


@pytest.fixture
def serve(settings, monkeypatch):
    """Return a function that installs the model and serves a site with it."""

    def install(page=FirmAdmin, field=""):
        monkeypatch.setitem(apps.all_models["auth"], "firm", Firm)
        site, urls = admin.AdminSite(name="house"), ModuleType("urls")
        for each in PAGES.values():
            site.register(each.model, type(each))
        if page:
            site.register(Firm, page)
        vars(urls)["urlpatterns"] = [path("admin/", site.urls)]
        settings.ROOT_URLCONF = urls
        settings.TENANTFAIR = {**settings.TENANTFAIR, "TENANT_MODEL": f"auth.Firm{field}"}

    yield install
    monkeypatch.undo()
    apps.clear_cache()
    ContentType.objects.clear_cache()


@pytest.fixture
def acme(serve):
    create_tables()
    serve()
    policy_in_force()
    return customer("Acme Ltd", id=UUID(ACME))


@pytest.fixture
def committed(transactional_db):
    yield
    connection.cursor().execute("DROP TABLE IF EXISTS crm_firm, crm_region")


def customer(name, **columns):
    firm = Firm.objects.create(name=name, **columns)
    add_tenant(str(firm.pk))
    return firm


def add_tenant(tenant_id):
    run_in("queued", tenant_id=tenant_id)
    connection.cursor().execute("SELECT tenantfair_fold()")


def viewer(name="viewer"):
    """Return the browser of staff who may do everything in tenantfair, and view the model."""
    client = staff_without(name=name)
    kind, _ = ContentType.objects.get_or_create(app_label="auth", model="firm")
    permission, _ = Permission.objects.get_or_create(content_type=kind, codename="view_firm")
    User.objects.get(username=name).user_permissions.add(permission)
    return client


def counted(request, alias="default"):
    """Return the response and the statements that read the model."""
    with CaptureQueriesContext(connections[alias]) as captured:
        response = request()
    return response, [query["sql"] for query in captured if "crm_" in query["sql"]]


def listed(response):
    return {getattr(row, "scope_key", None) or row.tenant for row in response.context["cl"].result_list}


@pytest.mark.slow
@pytest.mark.parametrize("others", [0, 6])
def test_every_page_that_shows_an_id_shows_the_name_from_one_query(serve, worker, others):  # noqa: F811
    create_tables()
    serve()
    north = Region.objects.create(name="North")
    firms = [Firm.objects.create(name=f"Firm {n}", region=north) for n in range(others + 2)]
    tenant, parent, *_ = [Tenant(str(firm.pk), worker) for firm in firms]
    policy.configure(tenant.name, parent=parent.name)
    policy.pause(parent.name)
    client, stranger, named = viewer(), staff_without(), set()
    filtered = [
        (model, f"/admin/tenantfair/{model}/?scope={tenant.name}", None) for model in ("run", "batch")
    ]
    of_parent = ("parent", partition_url(parent.name), None)

    for view, url, fields in [*tenant.requests(), *filtered, of_parent]:
        response, queries = counted(lambda: send(client, url, fields))  # noqa: B023
        plain, none = counted(lambda: send(stranger, url, fields))  # noqa: B023
        assert (len(queries) <= 1, none, b"Firm " in plain.content) == (True, [], False), view
        assert response.status_code == plain.status_code, view
        assert b"\0" not in response.content, view
        if "Firm 0 in North" in Page(response.content.decode()).text:
            named.add(view)

    pages = ("dashboard", "partition", "run", "batch", "lease", "workerstatus", "auditentry", "periodictask")
    assert named >= {f"{page} changelist" for page in pages} | {
        *(f"{page} change" for page in ("partition", "run", "batch", "workerstatus", "periodictask")),
        *("partition history", "partition remove", "partition reset_overrides", "parent", "lease reap"),
        *("run cancel_runs", "batch cancel_batches", "periodictask run_now"),
    }


def test_a_name_links_to_the_tenant_and_its_id_to_the_row(acme):
    client = viewer()

    for url in (runs_url(), DASHBOARD_URL, partitions_url()):
        response = client.get(url)
        assert "Acme Ltd …c6f09e37" in page_of(response).text
        assert {partition_url(ACME), f"/admin/auth/firm/{ACME}/change/"} <= set(page_of(response).links)
    own = page_of(client.get(partition_url(ACME)))
    assert f"Tenant id: {ACME}" in own.text
    assert f"/admin/auth/firm/{ACME}/change/" in own.links


def test_the_banner_and_messages_have_names_and_nothing_stored_has(acme, caplog):
    client = viewer()
    caplog.set_level(logging.DEBUG, logger="tenantfair")
    form = page_of(client.get(partition_url(ACME))).fields | {"max_active": 3}

    saved = client.post(partition_url(ACME), form, follow=True)
    policy.pause(ACME)

    assert "Tenant Acme Ltd (…c6f09e37): the cap override is 3." in messages_of(saved)
    assert "The tenant Acme Ltd (…c6f09e37) is paused." in page_of(client.get(DASHBOARD_URL)).text
    assert LogEntry.objects.get().object_repr == ACME
    assert "Acme" not in f"{list(LogEntry.objects.values())}{list(AuditEntry.objects.values())}{caplog.text}"


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        (mark_safe('<x-a b="c">'), '<x-a b="c">'),
        ("a\u202eb\0", '"a\\u202eb\\x00"'),
        ("(tenantless)", '"(tenantless)"'),
        ("n" * 100_000, "n" * 60 + "…"),
    ],
    ids=["html", "direction", "our label", "long"],
)
def test_a_name_stays_short_text(acme, monkeypatch, name, shown):
    monkeypatch.setattr(Firm, "__str__", lambda firm: name)
    policy.pause(ACME)
    client = viewer()

    for url in (runs_url(), DASHBOARD_URL, partitions_url(), partition_url(ACME)):
        response = client.get(url)
        assert f"{shown} …c6f09e37" in page_of(response).text
        assert not re.search("<x-a|\u202e|n{61}", response.content.decode())


def test_the_models_admin_decides_which_rows_a_user_sees_and_finds(acme, serve):
    class Limited(FirmAdmin):
        def get_queryset(self, request):
            return super().get_queryset(request).exclude(name__endswith="Hidden").only("name", "region")

        def has_view_permission(self, request, obj=None):
            return obj is None or not obj.name.endswith("Denied")

    serve(Limited)
    hidden, denied = customer("Acme Hidden"), customer("Acme Denied")
    client = staff_without()

    text = page_of(client.get(partitions_url())).text

    assert ("Acme Ltd" in text, str(hidden.pk) in text, str(denied.pk) in text) == (True, True, True)
    assert not re.search("Hidden|Denied", text)
    assert listed(client.get(partitions_url("?q=Acme"))) == {ACME}


def test_a_model_without_pages_gives_names_by_its_permission_and_no_link(acme, serve):
    serve(page=None)

    page = page_of(viewer().get(runs_url()))

    assert "Acme Ltd" in page.text
    assert not [url for url in page.links if "/firm/" in url]
    assert "Acme" not in page_of(staff_without().get(runs_url())).text


@pytest.mark.parametrize(
    ("field", "right", "wrong"),
    [
        ("", ACME, ["acme", ACME.upper(), ACME.replace("-", ""), str(UUID(int=1)), "7"]),
        (".number", "7", ["007", "+7", "7.0", "\u0667", "9" * 10, "9" * 200, "seven", "8"]),
        (".slug", "acme", ["Acme", "other"]),
    ],
)
def test_only_the_exact_text_of_the_field_has_a_name(serve, field, right, wrong):
    create_tables()
    serve(field=field)
    Firm.objects.create(id=UUID(ACME), number=7, slug="acme", name="Named")
    Firm.objects.create(slug="", name="Named too")
    for tenant_id in (right, *wrong, None):
        add_tenant(tenant_id)
    client = viewer()

    text = page_of(client.get(partitions_url())).text

    assert text.count("Named") == 1
    assert all(tenant_id in text for tenant_id in wrong)
    assert listed(client.get(partitions_url("?q=Named"))) == {right}
    for url in (partition_url("\0"), partition_url("\0", "history"), runs_url("?tenant=%00")):
        assert client.get(url, follow=True).status_code in {200, 404}


@pytest.mark.parametrize("fault", ["str", "statement in str", "queryset", "table", "setting"])
def test_a_fault_of_the_model_leaves_the_ids(acme, serve, monkeypatch, caplog, fault):
    def fail(*_):
        if fault == "statement in str":
            connection.cursor().execute("SELECT 1 / 0")
        raise ValueError("Acme Ltd")

    client = viewer()
    if fault == "table":
        connection.cursor().execute("SET CONSTRAINTS ALL IMMEDIATE; DROP TABLE crm_firm")
    elif fault == "setting":
        serve(field=".missing")
    else:
        monkeypatch.setattr(
            *((FirmAdmin, "get_queryset") if fault == "queryset" else (Firm, "__str__")), fail
        )
    policy.pause(ACME)

    for url in (runs_url(), DASHBOARD_URL, partitions_url(f"?q={ACME[:4]}"), partition_url(ACME)):
        assert ACME in page_of(client.get(url)).text
    assert "Acme" not in caplog.text
    assert ("could not be read" in caplog.text) == (fault in {"queryset", "table"})


@pytest.mark.slow
def test_a_locked_table_leaves_the_ids(committed, acme, monkeypatch):
    monkeypatch.setattr(tenant_rows, "WAIT_MILLISECONDS", 50)
    client = viewer()

    with psycopg.connect(**connection.get_connection_params()) as migration:
        migration.execute("LOCK TABLE crm_firm")
        assert ACME in page_of(client.get(DASHBOARD_URL)).text


@pytest.mark.slow
def test_every_search_finds_a_tenant_by_name_and_still_by_id(serve, worker):  # noqa: F811
    create_tables()
    serve()
    one, two, _other = (
        Tenant(str(Firm.objects.create(name=name).pk), worker).name for name in ("Twin", "Twin", "Other")
    )
    client, stranger = viewer(), staff_without()

    for model in ("partition", "run", "batch", "auditentry", "periodictask"):
        url = f"/admin/tenantfair/{model}/"
        assert listed(client.get(url, {"q": "twin"})) == {one, two}, model
        assert listed(stranger.get(url, {"q": "twin"})) == set(), model
        assert model == "batch" or listed(client.get(url, {"q": one})) == {one}, model
    assert listed(client.get(DASHBOARD_URL, {"tenant": "twin"}, follow=True)) == {one, two}
    assert listed(client.get("/admin/tenantfair/batch/", {"tenant": "twin"}, follow=True)) == {one, two}


def test_the_tenant_filter_takes_a_name_or_an_id(acme):
    customer("Twin"), customer("Twin"), customer(ACME)
    client = viewer()

    assert "tenant" in page_of(client.get(runs_url())).fields
    for typed, query in [
        ("acme", f"scope={ACME}"),
        (ACME, f"scope={ACME}"),
        ("twin", "q=twin"),
        ("x", "scope=x"),
    ]:
        assert client.get(runs_url(), {"state": "due", "tenant": typed}).url == runs_url(
            f"?state=due&{query}"
        )


def test_an_action_on_a_search_covers_only_the_tenants_that_were_confirmed(acme):
    other, client, url = customer("Other"), viewer(), runs_url("cancel-matching/?q=acme")
    confirmed = page_of(client.get(url)).fields

    Firm.objects.filter(pk=other.pk).update(name="Acme too")
    assert client.post(url, confirmed).status_code == 400
    Firm.objects.filter(pk=other.pk).update(name="Other")
    client.post(url, confirmed)

    assert [run.scope_key for run in Run.objects.filter(status="cancelled")] == [ACME]


def test_a_search_reads_a_bounded_number_of_rows_and_says_so(acme, monkeypatch):
    for module in (names, tenant_rows):
        monkeypatch.setattr(module, "MOST_MATCHES", 3)
    for number in range(6):
        customer(f"Shop {number}")
    client = viewer()

    response, (query,) = counted(lambda: client.get(partitions_url("?q=shop")))

    assert query.endswith("LIMIT 4")
    assert len(listed(response)) == 3
    assert "More than 3 names match" in page_of(response).text


class ToEast:
    def db_for_read(self, model, **hints):
        return "scratch_east" if model is Firm else None


@pytest.mark.slow
def test_the_model_may_be_on_another_database_and_one_query_names_the_tenants_of_all(east, serve, settings):
    create_tables(east)
    serve(field=".slug")
    settings.DATABASE_ROUTERS = [ToEast()]
    for slug in ("acme", "echo"):
        Firm.objects.using(east).create(slug=slug, name=f"The {slug} shop")
        policy.pause(slug)
    client = viewer()

    response, queries = counted(lambda: client.get(DASHBOARD_URL), east)

    assert len(queries) == 1
    for slug in ("acme", "echo"):
        assert f"The tenant The {slug} shop ({slug}) is paused." in page_of(response).text
    assert f"database={east}" in client.get(partitions_url("?q=echo+shop")).url


@pytest.mark.slow
def test_requests_that_overlap_share_no_names(committed, acme, monkeypatch):
    both, cell = Barrier(2, timeout=60), type(PAGES["run"]).scope

    def meet(page, run):
        both.wait()
        shown = str(cell(page, run))
        both.wait()
        return shown

    def text(client):
        try:
            return client.get(runs_url()).content
        finally:
            connections.close_all()

    monkeypatch.setattr(type(PAGES["run"]), "scope", meet)
    with ThreadPoolExecutor(2) as pool:
        named, plain = pool.map(text, [viewer(), staff_without()])

    assert (b"Acme" in named, b"Acme" in plain) == (True, False)
