"""The Celery guide's ways to keep a task from starting again, with processes that are really killed."""

import shlex
from uuid import uuid4

import pytest

from tests.docs.test_celery_guide import BEFORE
from tests.install.projects.project import project_of
from tests.support.celery_guide import commands, snippet

pytestmark = pytest.mark.slow

HEADING = "Keep a task from starting again"
WORKER = [*shlex.split(commands()[-1])[2:], "--batch"]
FILES = {
    "settings.py": BEFORE
    + snippet("Switch")
    + """
CELERY_IMPORTS = ["shop.texts"]
CACHES = {"default": {"BACKEND": "django.core.cache.backends.filebased.FileBasedCache", "LOCATION": "cache"}}
""",
    "once.py": "from settings import *\n" + snippet(HEADING),
    "shop/__init__.py": "",
    "shop/celery.py": snippet("Switch", 1),
    "shop/texts.py": snippet(HEADING, 1)
    + """
import os, signal, threading
from django.core.cache import cache

BOTH = threading.Barrier(2, timeout=60)

def send_sms(number, text):
    with open(f"{number}.sent", "a+") as sent:
        is_first = sent.tell() == 0
        print(text, file=sent)
    if not is_first or text == "undisturbed":
        return
    if text == "together":
        BOTH.wait()
    os.kill(os.getpid(), signal.SIGTERM if text == "stopped" else signal.SIGKILL)
    threading.Event().wait(60)

@shared_task
def unguarded(number, text):
    send_sms(number, text)

@shared_task
def locking(number):
    send_sms(number, f"has the lock: {cache.add('lock', True, timeout=3600)}")
""",
    "scenes.py": """
        from tenantfair import runs
        from tenantfair.models import Run

        def states():
            found = [runs.state_of(run) for run in Run.objects.filter(task_path__contains="texts")]
            Run.objects.all().delete()
            return found
    """,
}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with project_of(tmp_path_factory.mktemp("restarts"), FILES) as project:
        project.manage("migrate")
        yield project


def send(project, *calls):
    """Send tasks for a new tenant, because that of an earlier crash is still isolated."""
    imports = "import shop.celery; from shop.texts import *; from tenantfair.tenants import tenant"
    project.manage("shell", "-c", f"{imports}\nwith tenant('{uuid4()}'): {'; '.join(calls)}")


def work(project, settings, *flags):
    """Run the guide's worker until it is idle, and then a second one, which finds the restarts due."""
    project.manage(*WORKER, *flags, settings=settings)
    due = "Run.objects.exclude(wake_at=None).update(wake_at='2000-01-01 00:00Z')"
    project.manage("shell", "-c", f"from tenantfair.models import Run; {due}")
    project.manage(*WORKER, *flags, settings=settings)
    return project.evaluate("states")


def sent(project, number):
    return (project.folder / f"{number}.sent").read_text().splitlines()


def test_with_one_attempt_a_killed_task_is_poisoned(project):
    send(project, "unguarded.delay(1, 'killed')")

    assert (work(project, "once"), sent(project, 1)) == (["poisoned"], ["killed"])


def test_with_one_attempt_the_tasks_that_shared_a_killed_process_start_again(project):
    send(project, "unguarded.delay(2, 'together')", "unguarded.delay(3, 'together')")

    assert work(project, "once", "--pool", "threads", "--reserve", "0") == ["completed"] * 2
    assert sent(project, 2) == sent(project, 3) == ["together"] * 2


def test_a_task_that_checks_for_a_redelivery_sends_once(project):
    send(project, "send_text.delay(4, 'killed')", "send_text.delay(5, 'undisturbed')")

    assert sorted(work(project, "settings")) == ["completed", "failed"]
    assert (sent(project, 4), sent(project, 5)) == (["killed"], ["undisturbed"])


def test_neither_way_covers_the_end_of_the_drain_timeout(project):
    send(project, "send_text.delay(6, 'stopped')")
    project.manage(
        *WORKER, "--pool", "threads", "--reserve", "0", "--drain-timeout", "0", settings="once", code=75
    )

    assert (work(project, "once"), sent(project, 6)) == (["completed"], ["stopped"] * 2)


def test_a_restart_finds_the_lock_of_the_dead_attempt(project):
    send(project, "locking.delay(7)")

    assert work(project, "settings") == ["completed"]
    assert sent(project, 7) == ["has the lock: True", "has the lock: False"]
