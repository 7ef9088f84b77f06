"""The guides' examples that need a project of their own: its apps, its URLs, its log and its workers."""

import re
import sys

import pytest

from tests.docs.test_examples import beside
from tests.install.projects.project import project_of
from tests.support.db.rows import connect
from tests.support.docs_pages import DOCS, blocks, section

pytestmark = pytest.mark.slow


def python(page, heading):
    """Return the Python blocks under a heading."""
    text = section(DOCS / page, heading)
    return [each.text for each in blocks(DOCS / page) if each.language == "python" and each.text in text]


URLS, ORGANIZATIONS, URL_SETTING = python("tasks/tenants.md", "When the URL names the tenant")
FILES = {
    "settings.py": "\n".join(
        [
            'INSTALLED_APPS += ["shop"]',
            'INSTALLED_APPS += [f"django.contrib.{app}" for app in ("auth", "contenttypes", "sessions")]',
            'MIDDLEWARE = ["django.contrib.sessions.middleware.SessionMiddleware"]',
            'MIDDLEWARE += ["django.contrib.auth.middleware.AuthenticationMiddleware"]',
            'ROOT_URLCONF, ALLOWED_HOSTS = "shop.urls", ["testserver"]',
            'TENANTFAIR = {"RESERVE_PROCESS": False}',
            python("tasks/tenants.md", "For requests")[1],
            URL_SETTING,
            *python("on-call/monitoring.md", "A complete `LOGGING`"),
        ]
    ),
    "debug.py": "from settings import *\nDEBUG = True",
    "at_once.py": "from settings import *\n" + python("develop.md", "Run tasks at once, without a worker")[0],
    "thumbnails/__init__.py": "",
    "thumbnails/tasks.py": beside("""
        from django.tasks import task

        @task
        def resize():
            raise FileNotFoundError
    """),
    "shop/__init__.py": "",
    "shop/apps.py": python("tasks/recipes.md", "Set options for a library's task")[0],
    "shop/organizations.py": ORGANIZATIONS,
    "shop/urls.py": "from django.urls import path\nfrom shop import views\n"
    'urlpatterns = [path("o/<slug:organization>/join/", views.whose, name="accept_invitation")]\n'
    f'urlpatterns += [path("robots.txt", views.whose)]\n{URLS}',
    "shop/models.py": """
        from django.db import models

        class Organization(models.Model):
            slug = models.SlugField()
            members = models.ManyToManyField("auth.User", related_name="organizations")
    """,
    "shop/views.py": """
        from django.contrib.auth.decorators import login_required
        from django.http import HttpResponse
        from shop.tasks import greet
        from tenantfair import runs
        from tenantfair.tenants import current_tenant

        def whose(request, **_):
            return HttpResponse(str(current_tenant()))

        @login_required
        def send_invoices(request, organization):
            return HttpResponse(runs.cancel(greet.enqueue().id).tenant_id)
    """,
    "shop/tasks.py": """
        import logging
        from tenantfair import task

        @task
        def greet():
            logging.getLogger(__name__).info("hello")
    """,
    "shop/texts.py": python("tasks/recipes.md", "Start a task at most once")[0]
    + """
import os, signal, threading

def send_sms(number, text):
    with open(number, "a+") as sent:
        is_first = sent.tell() == 0
        print(text, file=sent)
    if is_first and number != "undisturbed":
        os.kill(os.getpid(), signal.SIGKILL if number == "killed" else signal.SIGTERM)
        threading.Event().wait(60)

@task(takes_context=True, retry_limit=0)
def count_attempts(context):
    send_sms("counted", context.attempt)
""",
    "shop/uploads.py": python("running/deploy.md", "Limit one task's memory")[0]
    + """
def parse(size):
    bytes(size)  # reserves the memory without touching it

@task
def unlimited(size):
    parse(size)
""",
    "scenes.py": """
        from django.contrib.auth.models import User
        from django.test import Client
        from shop import tasks
        from shop.models import Organization
        from thumbnails.tasks import resize
        from tenantfair import runs
        from tenantfair.models import Run

        def visits():
            ann, client = User.objects.create(username="ann"), Client()
            Organization.objects.create(pk=7, slug="acme").members.add(ann)
            Organization.objects.create(pk=8, slug="initech").members.add(ann)
            Organization.objects.create(pk=9, slug="globex")
            seen = {"visitor": client.get("/o/acme/invoices/").status_code}
            client.force_login(ann)
            for slug in ("acme", "initech", "globex", "unknown"):
                answer = client.get(f"/o/{slug}/invoices/")
                seen[slug] = answer.content.decode() if answer.status_code == 200 else answer.status_code
            seen["invited"] = [client.get(f"/o/{slug}/join/").content.decode() for slug in ("globex", "acme")]
            seen["other page"] = client.get("/robots.txt").content.decode()
            return seen | {"no page": client.get("/nowhere/").status_code}

        def enqueue_resize():
            runs.enqueue(resize, tenant_id="acme")

        def enqueue_greet():
            return tasks.greet.using(tenant="acme").enqueue().status

        def end_of(run):
            return [run.status, [error["exception_class_path"] for error in run.errors]]

        def last_run():
            return end_of(Run.objects.latest("pk"))

        def uploads():
            return list(map(end_of, Run.objects.filter(tenant_id="uploading").order_by("pk")))
    """,
}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("guides"), FILES) as project:
        project.manage("makemigrations", "shop")
        project.manage("migrate")
        yield project


def test_the_url_names_the_tenant_only_for_a_member(project):
    assert project.evaluate("visits") == {
        "visitor": 302,
        "acme": "7",
        "initech": "8",
        "globex": 403,
        "unknown": 403,
        "invited": ["None", "7"],
        "other page": "None",
        "no page": 404,
    }


def test_a_worker_uses_the_options_that_the_project_gives_a_librarys_task(project):
    project.evaluate("enqueue_resize")
    project.manage("tenantfair_worker", "--batch")

    assert project.evaluate("last_run") == ["failed", ["builtins.FileNotFoundError"]]


@pytest.mark.parametrize("settings", ["settings", "debug"])
def test_the_complete_logging_shows_the_workers_lines_and_the_tasks_once(project, settings):
    project.evaluate("enqueue_greet")
    said = project.manage("tenantfair_worker", "--batch", settings=settings).stderr

    assert said.count("INFO shop.tasks hello") == 1
    assert len(re.findall(r"shop\.tasks\.greet", said)) == 1
    assert re.search(r"INFO tenantfair\.worker Run \S+ of shop\.tasks\.greet completed", said)


def test_the_local_backend_runs_a_task_at_once(project):
    assert project.evaluate("enqueue_greet", settings="at_once") == "SUCCESSFUL"


@pytest.mark.skipif(sys.platform != "linux", reason="the recipe is for Linux")
def test_a_memory_limit_fails_only_the_import_that_passes_it(project):
    calls = "[(import_upload, 1000), (import_upload, MOST_BYTES), (unlimited, MOST_BYTES)]"
    enqueue = f"[each.using(tenant='uploading').enqueue(size) for each, size in {calls}]"
    project.manage("shell", "-c", f"from shop.uploads import *; {enqueue}")
    project.manage("tenantfair_worker", "--batch", "--concurrency", "1", "--reserve", "0")

    assert project.evaluate("uploads") == [
        ["completed", []],
        ["failed", ["builtins.MemoryError"]],
        ["completed", []],
    ]


def interrupt_and_restart(project, call, exit_code):
    project.manage("shell", "-c", f"from shop.texts import *; {call}")
    project.manage("tenantfair_worker", "--batch", "--drain-timeout", "0", code=exit_code)
    project.manage("tenantfair_worker", "--batch")


@pytest.mark.parametrize(
    ("number", "exit_code", "end"),
    [
        ("undisturbed", 0, ["completed", []]),
        ("stopped", 75, ["failed", ["tenantfair.exceptions.DoNotRetry"]]),
        ("killed", 0, ["failed", ["tenantfair.exceptions.DoNotRetry"]]),
    ],
)
def test_a_text_is_sent_at_most_once(project, number, exit_code, end):
    interrupt_and_restart(project, f"send_text.using(tenant={number!r}).enqueue({number!r}, 'hi')", exit_code)

    status, errors = project.evaluate("last_run")
    assert [status, errors[-1:]] == end
    assert (project.folder / number).read_text() == "hi\n"


def test_a_start_that_was_stopped_uses_no_retry_but_shows_in_the_attempts_number(project):
    interrupt_and_restart(project, "count_attempts.using(tenant='counting').enqueue()", 75)

    assert (project.folder / "counted").read_text() == "1\n2\n"


@pytest.mark.django_db
def test_the_variable_gives_only_its_own_process_an_idle_timeout(monkeypatch):
    (block,) = (each for each in blocks(DOCS / "running/postgresql.md") if "PGOPTIONS" in each.text)
    name, _, value = block.text.strip().partition("=")

    with connect() as worker:
        monkeypatch.setenv(name, value.strip('"'))
        with connect() as web:
            shown = [
                each.execute("SHOW idle_in_transaction_session_timeout").fetchone() for each in (worker, web)
            ]

    assert shown == [("0",), ("1min",)]
