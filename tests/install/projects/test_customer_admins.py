"""With django-tenants, a user whose rights come from one customer's schema controls no other customer."""

import pytest

from tests.install.projects.project import project_of

pytestmark = pytest.mark.slow

FILES = {
    "settings.py": """
        from tests.settings import MIDDLEWARE, TEMPLATES
        DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
        DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
        TENANT_APPS = [f"django.contrib.{app}" for app in ("contenttypes", "auth", "admin", "sessions")]
        INSTALLED_APPS += ["django_tenants", "django.contrib.messages", "customers", *TENANT_APPS]
        SHARED_APPS = INSTALLED_APPS
        TENANT_MODEL, TENANT_DOMAIN_MODEL = "customers.Customer", "customers.Domain"
        MIDDLEWARE = ["django_tenants.middleware.main.TenantMainMiddleware", *MIDDLEWARE]
        ROOT_URLCONF, ALLOWED_HOSTS, STATIC_URL = "urls", ["*"], "/static/"
        TENANTFAIR["ADMIN_SCHEMAS"] = ["operations"]
        TASKS["default"]["OPTIONS"] = {"tenant": "tenantfair.contrib.django_tenants.current"}
    """,
    "schema_backend.py": """
        from settings import *
        TASKS = {"default": {"BACKEND": "tenantfair.contrib.django_tenants.DjangoTenantsBackend"}}
    """,
    "customers/__init__.py": "",
    "customers/models.py": """
        from django.db import models
        from django_tenants.models import DomainMixin, TenantMixin
        class Customer(TenantMixin): pass
        class Domain(DomainMixin): pass
        class Job(models.Model):
            run = models.ForeignKey("tenantfair.Run", models.CASCADE)
            partition = models.ForeignKey("tenantfair.Partition", models.CASCADE)
            schedule = models.ForeignKey("tenantfair.PeriodicTask", models.CASCADE)
    """,
    "urls.py": """
        from django.contrib import admin
        from django.urls import path

        PAGES = {m: page for m, page in admin.site._registry.items() if m._meta.app_label == "tenantfair"}
        LIMITS = {}

        class Limited:
            def get_queryset(self, request):
                assert self.has_view_permission(request) in (True, False)
                rows, limit = super().get_queryset(request), LIMITS.get(self.opts.model_name)
                return rows.filter(limit) if limit else rows

        limited = admin.AdminSite(name="limited")
        for model, page in PAGES.items():
            limited.register(model, type("Page", (Limited, type(page)), {}))
        urlpatterns = [path("admin/", admin.site.urls), path("limited/", limited.urls)]
    """,
    "scenes.py": """
        import re
        from django.contrib import admin
        from django.contrib.auth.models import Permission, User
        from django.db import connection
        from django.db.models import Exists, F, OuterRef, Q
        from django.test import Client
        from django_tenants.utils import schema_context
        from customers.models import Customer, Domain
        from tenantfair import policy, runs
        from tenantfair.models import PeriodicTask
        from tests.support.admin_crawl import HIDDEN_CAP, MARK, crawl, give_hidden_relatives
        from tests.support.tasks import echo
        from urls import LIMITS, PAGES, Limited

        def populate():
            for name in ("public", "acme", "operations", "sharing", "mixed"):
                customer = Customer(schema_name=name)
                customer.auto_create_schema = name in ("acme", "operations")
                customer.save(verbosity=0)
                Domain.objects.create(domain=name, tenant=customer)
                if name not in ("sharing", "mixed"):
                    with schema_context(name):
                        User.objects.create_superuser("owner")
            clerk = User.objects.create_user("clerk", is_staff=True)
            with connection.cursor() as cursor:
                cursor.execute("CREATE SCHEMA sharing; CREATE SCHEMA mixed")
                for table in ("auth_permission", "auth_user_user_permissions"):
                    cursor.execute(f"CREATE TABLE mixed.{table} AS TABLE public.{table}")
            with schema_context("mixed"):
                clerk.user_permissions.set(Permission.objects.all())
            policy.synchronize()
            for tenant in ("globex", "acme"):
                runs.enqueue(echo, args=[f"of {tenant}"], tenant_id=tenant)
                PeriodicTask.objects.create(tenant=tenant, name="n", task=echo.module_path, every=60)

        def signed_in(schema, name="owner"):
            client = Client(HTTP_HOST=schema)
            with schema_context(schema):
                client.force_login(User.objects.get(username=name))
            return client

        def paths(patterns, prefix):
            for pattern in patterns:
                route = prefix + str(pattern.pattern)
                if hasattr(pattern, "url_patterns"):
                    yield from paths(pattern.url_patterns, route)
                elif route.startswith("/admin/tenantfair/"):
                    yield re.sub("<.*?>", "globex" if "/partition/" in route else "1", route)

        def completions(client):
            url = "/admin/autocomplete/?app_label=customers&model_name=job&field_name="
            return [client.get(url + field).status_code for field in ("run", "partition", "schedule")]

        def every_url():
            client, answers = signed_in("acme"), {}
            for path in paths(admin.site.urls[0], "/admin/"):
                for response in (client.get(path), client.post(path, {"post": "yes"})):
                    key = f"{response.request['REQUEST_METHOD']} {path}"
                    answers[key] = [response.status_code, "ADMIN_SCHEMAS" in response.text]
            index = client.get("/admin/").text
            return {
                "answers": answers,
                "menu": sorted(set(re.findall(r'href="/admin/(auth|tenantfair)/', index))),
                "app": client.get("/admin/tenantfair/").status_code,
                "completions": [completions(client), completions(signed_in("public"))],
                "anonymous": Client(HTTP_HOST="acme").get("/admin/tenantfair/run/").url,
            }

        def look(client, site):
            names = [model._meta.model_name for model in PAGES]
            pages = {name: client.get(f"/{site}/tenantfair/{name}/", follow=True) for name in names}
            opened = {name for name, page in pages.items() if page.status_code == 200}
            assert opened == set(re.findall(rf'"/{site}/tenantfair/(\\w+)/"', client.get(f"/{site}/").text))
            return {
                "open": sorted(opened),
                "refused": sorted(name for name, page in pages.items() if page.status_code == 403),
                "sees others": any("globex" in page.text for page in pages.values()),
            }

        def by_schema():
            schemas = ("public", "operations", "sharing", "mixed")
            seen = {schema: look(signed_in(schema), "admin") for schema in schemas}
            return seen | {"clerk": look(signed_in("mixed", "clerk"), "admin")}

        def removal_without_overrides():
            LIMITS["partition"] = Q(scope_key="acme")
            url = "/limited/tenantfair/partition/acme/remove/"
            before = signed_in("acme").get(url).status_code
            Limited.has_override_permission = lambda page, request: False
            return [before, signed_in("acme").post(url).status_code, signed_in("public").get(url).status_code]

        def by_lookup():
            client, schemas = signed_in("acme"), Customer.objects.values("schema_name")
            of_run = schemas.filter(schema_name=OuterRef("scope_key"))

            def status(limit):
                LIMITS["run"] = limit
                return client.get("/limited/tenantfair/run/").status_code

            broad = [
                Q(tenant_id__isnull=False), Q(tenant_id=None), Q(scope_key__gt=""), Q(id__range=(0, 99)),
                Q(kwargs__has_key="account"), Q(kwargs__has_any_keys=["account"]), Q(kwargs__shown=True),
                Q(scope_key__startswith=""), Q(kwargs__contains={}), Q(scope_key=F("tenant_id")),
                Q(job__isnull=False), Q(job=None), Q(scope_key__in=schemas), Exists(of_run),
            ]
            narrow = [
                Q(tenant_id__isnull=False, scope_key="acme"), Q(scope_key__startswith="acme"), Q(id__in=[2]),
                Q(kwargs__account=1), Q(args__contains=["of acme"]),
                Q(scope_key__in=schemas.filter(domains__domain="acme")), Exists(of_run.filter(pk=2)),
                Q(scope_key__in=User.objects.values("username")),
            ]
            return [[status(limit) for limit in limits] for limits in (broad, narrow)]

        def crawled():
            operator = signed_in("public")
            give_hidden_relatives(operator, "acme")
            runs.enqueue(echo, tenant_id="acme")
            runs.enqueue(echo, tenant_id=f"{MARK}-neighbour")
            own = Q(scope_key="acme")
            LIMITS.update(run=own, partition=own, periodictask=Q(tenant="acme"))
            pages = [f"{model._meta.model_name}/" for model in PAGES]
            pages += ["partition/acme/history/", "policy/1/history/"]
            seen = crawl(signed_in("acme"), [f"/limited/tenantfair/{page}" for page in pages])
            leaks = [url for url, html in seen.items() if MARK in html or HIDDEN_CAP.search(html)]
            return {"leaks": leaks, "followed links": len(seen) > len(pages)}

        def by_limit():
            own, client, seen = Q(scope_key="acme"), signed_in("acme"), {}
            for name, limits in {
                "all three": {"run": own, "partition": own, "periodictask": Q(tenant="acme")},
                "runs": {"run": own & ~Q(status="completed")},
                "tenants": {"partition": own},
                "a join": {"run": Q(job__partition="acme")},
                "nothing": {"run": Q(scope_key__in=[]), "partition": own},
                "batches": {"batch": own},
                "no tenant": {
                    "run": own | Q(status="running"),
                    "partition": ~Q(scope_key=""),
                    "periodictask": Q(enabled=True),
                },
            }.items():
                LIMITS.clear()
                LIMITS.update(limits)
                seen[name] = look(client, "limited")
            return seen
    """,
}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("customers"), FILES) as project:
        project.manage("makemigrations", "customers")
        project.manage("migrate")
        project.evaluate("populate")
        yield project


@pytest.mark.parametrize("settings", ["settings", "schema_backend"])
def test_every_url_refuses_a_customers_superuser_and_names_the_setting(project, settings):
    seen = project.evaluate("every_url", settings)

    answers = seen.pop("answers")
    assert {"GET /admin/tenantfair/run/1/change/", "POST /admin/tenantfair/periodictask/add/"} < set(answers)
    assert {url: answer for url, answer in answers.items() if answer != [403, True]} == {}
    assert seen == {
        "menu": ["auth"],
        "app": 404,
        "completions": [[403] * 3, [200] * 3],
        "anonymous": "/admin/login/?next=/admin/tenantfair/run/",
    }


def test_only_rights_from_the_shared_schema_or_a_named_one_count(project):
    seen = project.evaluate("by_schema")

    assert seen.pop("clerk")["open"] == []
    assert [(each["refused"], each["sees others"]) for each in seen.values()] == [([], True)] * 4


def test_a_customer_gets_just_the_pages_that_are_limited_to_a_tenant(project):
    seen = project.evaluate("by_limit")

    assert not any(each["sees others"] for each in seen.values())
    assert seen["all three"]["refused"] == []
    assert seen["runs"]["refused"] == seen["a join"]["refused"] == ["partition", "periodictask"]
    assert seen["tenants"]["refused"] == ["periodictask", "run"]
    assert seen["batches"]["open"] == ["batch"]
    assert seen["no tenant"]["open"] == []


def test_a_customer_that_may_not_change_its_limits_cannot_shed_them_by_removing_itself(project):
    assert project.evaluate("removal_without_overrides") == [200, 403, 200]


def test_a_filter_that_cannot_pick_out_an_owner_opens_no_page(project):
    assert project.evaluate("by_lookup") == [[403] * 14, [200] * 8]


def test_a_customer_reads_nothing_of_a_parent_a_neighbour_or_a_former_holder_of_its_id(project):
    assert project.evaluate("crawled") == {"leaks": [], "followed links": True}
