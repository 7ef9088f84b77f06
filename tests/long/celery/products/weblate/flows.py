"""Two projects import a git repository each, which fills the memory and the statistics, and sends mail."""

import socket
import subprocess
from contextlib import contextmanager
from datetime import timedelta

from django.core.cache import cache
from django.test import Client
from django.utils.timezone import now
from django_celery_beat.schedulers import ModelEntry
from weblate.accounts.notifications import NotificationFrequency, NotificationScope
from weblate.auth.models import User
from weblate.memory.models import Memory
from weblate.trans.models import Project
from weblate.utils.apps import check_celery
from weblate.utils.celery import app, get_queue_stats

from tests.long.celery.products.network import FOLDER
from tests.long.celery.products.using import (
    beat,
    had_large_message,
    mails_to,
    tenants_of,
    until,
    wait_for_runs,
)

STRINGS = {"atlas": 700, "compass": 20}
READERS = {"atlas": 60, "compass": 2}
LANGUAGES = ("de", "cs")
REPOSITORIES = FOLDER / "repositories"


@contextmanager
def git_server():
    """Serve the repositories on loopback, because Weblate refuses a path. Yield the address."""
    REPOSITORIES.mkdir()
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = ["git", "daemon", "--listen=127.0.0.1", f"--port={port}", f"--base-path={REPOSITORIES}"]
    with subprocess.Popen([*command, "--export-all", "--verbose"], stderr=subprocess.PIPE) as process:
        try:
            assert b"Ready" in process.stderr.readline()
            yield f"git://127.0.0.1:{port}"
        finally:
            process.terminate()


def make_project(slug):
    """Create a project with its repository, and with readers who want to hear of new components."""
    (folder := REPOSITORIES / slug).mkdir()
    for language in LANGUAGES:
        entries = {"": rf"Content-Type: text/plain; charset=UTF-8\nLanguage: {language}\n"}
        sources = (f"Turn to page {n} of the {slug} to see this map" for n in range(STRINGS[slug]))
        entries |= {source: f"{source} in {language}" for source in sources}
        text = "\n".join(f'msgid "{source}"\nmsgstr "{target}"\n' for source, target in entries.items())
        (folder / f"{language}.po").write_text(text)
    git = ["git", "-C", folder, "-c", "user.name=Author", "-c", f"user.email=author@{slug}.test"]
    for arguments in (["init", "-qb", "main"], ["add", "."], ["commit", "-qm", "Translate"]):
        subprocess.run([*git, *arguments], check=True)
    project = Project.objects.create(name=slug, slug=slug)
    for number in range(READERS[slug]):
        reader = User.objects.create_user(f"{slug}{number}", f"reader{number}@{slug}.test")
        reader.subscription_set.create(
            notification="NewComponentNotificaton",
            scope=NotificationScope.SCOPE_PROJECT,
            project=project,
            frequency=NotificationFrequency.FREQ_INSTANT,
        )


def start_import(api, slug, server):
    """Create a component, and return the address at which its task is polled."""
    form = {"name": "Pages", "slug": "pages", "repo": f"{server}/{slug}", "branch": "main"}
    form |= {"filemask": "*.po", "file_format": "po", "new_lang": "none"}
    created = api.post(f"/api/projects/{slug}/components/", form, content_type="application/json")
    assert created.status_code == 201, created.text
    return api.get(created.json()["url"]).json()["task_url"]


def send_a_heartbeat():
    """Let beat send the heartbeat. The other entries are switched off, as some ask other hosts."""
    app.loader.import_default_modules()
    app.finalize()
    for name, entry in app.conf.beat_schedule.items():
        row = ModelEntry.from_entry(name, app=app, **entry).model
        row.enabled, row.last_run_at = name == "heartbeat", now() - timedelta(hours=1)
        row.save()
    cache.delete("celery_heartbeat")
    with beat():
        until(lambda: cache.get("celery_heartbeat"), "a heartbeat")


def flows():
    owner = User.objects.create_superuser("owner", "owner@weblate.test", "secret")
    api = Client(headers={"Authorization": f"Token {owner.auth_token.key}"})
    with git_server() as server:
        for slug in STRINGS:
            make_project(slug)
        tasks = [start_import(api, slug, server) for slug in STRINGS]
        until(lambda: all(api.get(task).json()["completed"] for task in tasks), "the imports end")
        wait_for_runs()
    for slug, strings in STRINGS.items():
        remembered = Memory.objects.filter(origin=f"{slug}/pages").count()
        assert remembered == 2 * strings * len(LANGUAGES), remembered  # the project's and the shared memory
        statistics = api.get(f"/api/projects/{slug}/statistics/").json()
        assert statistics["translated"] == strings * len(["en", *LANGUAGES]), statistics
        for number in range(READERS[slug]):
            subjects = [mail["Subject"] for mail in mails_to(f"reader{number}@{slug}.test")]
            assert sum(f"{slug}/Pages" in subject for subject in subjects) == 1, subjects
        yield f"{slug}: imported and counted, {remembered} memory entries, {READERS[slug]} readers told once"

    send_a_heartbeat()
    problems = check_celery(app_configs=None, databases=None)
    assert problems == [], problems
    wait_for_runs()
    assert set(get_queue_stats().values()) == {0}
    assert mails_to("admin@weblate.test") == []
    yield "beat sent the heartbeat, and Weblate's own check of Celery finds nothing"

    assert had_large_message("update_memory_bulk")
    assert had_large_message("send_mails")
    for task in ("component_after_save", "update_memory_bulk", "send_mails"):
        assert tenants_of(task).keys() == STRINGS.keys(), task
