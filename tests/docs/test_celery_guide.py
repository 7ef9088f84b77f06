"""The Celery guide's steps and recipes, each in a new project whose lists of apps are tuples."""

import re
import shlex
from datetime import UTC, datetime, timedelta
from textwrap import dedent
from zoneinfo import ZoneInfo

import pytest
from celery import Celery
from celery.schedules import crontab

from tenantfair.management.values import size
from tenantfair.periodic.schedules import Cron
from tenantfair.worker import Worker
from tests.install.projects.project import project_of
from tests.support.celery_guide import GUIDE, commands, snippet
from tests.support.docs_pages import code, table

pytestmark = pytest.mark.slow

BEFORE = 'del TASKS, TENANTFAIR\nINSTALLED_APPS = ("django.contrib.contenttypes", "shop")\n'
APP = """
from django.db import connection

app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")

@app.task
def where():
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_schema()")
        return cursor.fetchone()[0]
"""
SCENES = """
from shop.celery import app, where
from tenantfair.models import Run

def outcomes():
    return [[run.tenant_id, app.AsyncResult(str(run.run_id)).result] for run in Run.objects.order_by("pk")]
"""


def outcomes(folder, settings, celery, send, models=""):
    """Follow the guide's commands, and return the tenant and the result of each task that `send` sends."""
    files = {
        "settings.py": BEFORE + settings,
        "shop/__init__.py": "",
        "shop/celery.py": celery,
        "shop/models.py": models,
        "scenes.py": SCENES + dedent(send),
    }
    _, *steps, worker = (shlex.split(command)[2:] for command in commands())
    with project_of(folder, files) as project:
        if models:
            project.manage("makemigrations", "shop")
        for step in steps:
            assert "(tenantfair." not in project.manage(*step).stderr
        project.evaluate("send")
        project.manage(*worker, "--batch")
        return project.evaluate("outcomes")


def with_recipe(heading):
    return f"from celery import Celery\n{APP}\n{snippet(heading)}"


def test_the_scope_of_django_scopes_is_the_tenant(tmp_path):
    send = """
        from types import SimpleNamespace
        from django_scopes import scope

        def send():
            for organizer in (SimpleNamespace(pk=7), SimpleNamespace(pk=8), None):
                with scope(organizer=organizer):
                    where.delay()
            where.delay()
    """
    found = outcomes(tmp_path, snippet("Switch"), with_recipe("With `django-scopes`"), send)
    assert found == [[tenant, "public"] for tenant in ("7", "8", None, None)]


def test_the_message_group_is_the_tenant(tmp_path):
    send = """
        from tenantfair.tenants import tenant

        def send():
            where.apply_async(MessageGroupId="acme")
            where.s().set(MessageGroupId="globex").delay()
            with tenant("shop"):
                where.apply_async(MessageGroupId="acme")
            where.delay()
    """
    settings = snippet("Switch")
    found = outcomes(tmp_path, settings, with_recipe("With a message group"), send)
    assert found == [[tenant, "public"] for tenant in ("acme", "globex", "shop", None)]


def test_a_data_migration_sends_a_task_or_names_the_dependency_and_the_log_survives_a_second_config(tmp_path):
    migration = """
        from django.db import migrations
        from shop.celery import where

        class Migration(migrations.Migration):
            operations = [migrations.RunPython(lambda *_: where.delay())]
    """
    receiver = dedent("""
        from logging.config import dictConfig
        from celery.signals import setup_logging

        setup_logging.connect(lambda **_: dictConfig({"version": 1}), weak=False)
    """)
    files = {
        "settings.py": BEFORE + snippet("Switch"),
        "shop/__init__.py": "",
        "shop/celery.py": with_recipe("With a message group") + receiver,
        "shop/migrations/__init__.py": "",
        "shop/migrations/0001_initial.py": migration,
    }
    _, *steps, worker = (shlex.split(command)[2:] for command in commands())
    with project_of(tmp_path, files) as project:
        with pytest.raises(
            AssertionError, match=r"migrate tenantfair` first.* depend on \('tenantfair', '00"
        ):
            project.manage("migrate")
        for step in [["migrate", "tenantfair"], *steps]:
            project.manage(*step)

        assert "shop.celery.where" in project.manage(*worker, "--batch").stderr


@pytest.mark.parametrize("library", ["celery import Celery", "tenant_schemas_celery.app import CeleryApp"])
def test_the_schema_of_django_tenants_is_the_tenant_and_the_task_runs_in_it(tmp_path, library):
    settings = dedent("""
        DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
        DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
        INSTALLED_APPS = SHARED_APPS = ("django_tenants", *INSTALLED_APPS)
        TENANT_APPS = ("django.contrib.contenttypes",)
        TENANT_MODEL, TENANT_DOMAIN_MODEL = "shop.Customer", "shop.Domain"
    """)
    settings += re.sub(r'"TENANT": .*', "", snippet("Switch")) + snippet("With `django-tenants`")
    models = """
        from django_tenants.models import DomainMixin, TenantMixin
        class Customer(TenantMixin): pass
        class Domain(DomainMixin): pass
    """
    send = """
        import asyncio
        from django_tenants.utils import schema_context
        from shop.models import Customer
        from tenantfair.tenants import tenant

        async def view():
            with schema_context("globex"):
                where.delay()

        def send():
            for schema in ("acme", "globex"):
                with Customer.objects.create(schema_name=schema):
                    where.delay()
            where.delay()
            for schema in ("acme", "public"):
                where.apply_async(headers={"_schema_name": schema})  # as beat sends it
            asyncio.run(view())
            with tenant("globex"):
                where.apply_async(headers={"_schema_name": "acme"})
    """
    *found, chosen = outcomes(tmp_path, settings, f"from {library} as Celery\n{APP}", send, models)
    assert found == [[name, name or "public"] for name in ("acme", "globex", None, "acme", None, "globex")]
    assert chosen[0] == "globex"


def test_the_first_example_finds_the_tenant_by_position_and_by_keyword(tmp_path):
    send = """
        from shop.celery import send_invoice

        def send():
            send_invoice.delay("acme", 1)
            send_invoice.delay(customer="globex", number=2)
            where.delay("no customer")
    """
    celery = snippet("Switch", 1) + "@app.task\ndef where(text): return text\n"
    found = outcomes(tmp_path, snippet("Switch"), celery, send)
    assert found == [["acme", "sent 1"], ["globex", "sent 2"], [None, "no customer"]]


def test_the_memory_limit_in_the_table_of_flags_equals_celerys_kibibytes():
    pairs = [(code(row[0]), code(row[1])) for row in table(GUIDE, "The worker's flags")]
    ((theirs, ours),) = (pair for pair in pairs if "--max-memory-per-child" in str(pair))

    assert size(ours[0].split()[1]) == int(theirs[0].split()[1]) * 1024


def test_a_task_sends_another_customers_task_as_that_customers(tmp_path):
    relay = """
        @app.task
        def where():
            send_invoice.delay("globex", 1)
    """
    send = """
        from tenantfair.tenants import tenant

        def send():
            with tenant("acme"):
                where.delay()
    """
    found = outcomes(tmp_path, snippet("Switch"), snippet("Switch", 1) + dedent(relay), send)
    assert found == [["acme", None], ["globex", "sent 1"]]


def test_work_that_is_sent_at_once_takes_turns_within_the_limit_of_its_queue(tmp_path):
    counting = """
        @app.task
        def where():
            from tenantfair.models import Run

            return [Run.objects.exclude(**{name: None}).count() for name in ("started_at", "claim_token")]
    """
    send = """
        from tenantfair.tenants import tenant

        def send():
            for name in ["noisy"] * 6 + ["quiet"]:
                with tenant(name):
                    where.delay()
    """
    settings = snippet("Switch") + 'TENANTFAIR["QUEUE_LIMITS"] = {"celery": {"cap": 1}}'
    found = outcomes(tmp_path, settings, snippet("Switch", 1) + dedent(counting), send)
    order = [name for name, _ in sorted(found, key=lambda each: each[1])]
    assert ("quiet" in order[:-1], {in_progress for _, (_, in_progress) in found}) == (True, {1})


@pytest.mark.parametrize(("processes", "flag", "kept"), [(3, None, 0), (3, 1, 1), (4, None, 1), (8, None, 1)])
def test_fewer_than_four_processes_have_a_reserve_only_on_request(settings, processes, flag, kept):
    settings.TENANTFAIR = {}
    config = Worker(pool="processes", concurrency=processes, reserve=flag).config

    assert config.reserve_under("slots") == kept


def test_the_rewritten_beat_entry_has_celerys_ticks_and_a_copied_one_does_not():
    (days,) = (row for row in table(GUIDE, "Move a beat entry to `PERIODIC`") if "day fields" in row[0])
    (fields,), (rewritten,) = [re.findall(r'"(.*?)"', each) for each in code(days[1])], code(days[2])
    minute, hour, weekday, day = fields
    app, zone = Celery(set_as_current=False), ZoneInfo("America/New_York")
    app.conf.timezone = zone.key

    def of_beat(last):
        entry = crontab(*fields, app=app, nowfun=lambda: last.astimezone(zone))
        return last + entry.remaining_estimate(last.astimezone(zone))

    def ticks(after):
        found = [datetime(2027, 4, 1, tzinfo=UTC)]
        for _ in range(6):
            found.append(after(found[-1] + timedelta(hours=1)))
        return found

    assert ticks(Cron(rewritten, zone).after) == ticks(of_beat)
    assert ticks(Cron(rewritten, ZoneInfo("UTC")).after) != ticks(of_beat)
    assert ticks(Cron(f"{minute} {hour} {day} * {weekday}", zone).after) != ticks(of_beat)
