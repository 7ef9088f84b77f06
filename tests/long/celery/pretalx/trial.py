"""What runs in the environment of pretalx: an organiser uses its pages, beside a worker and beat."""

import io
import json
import subprocess
import sys
import time
import zipfile
from collections import Counter
from contextlib import contextmanager
from datetime import date, timedelta
from importlib.metadata import version

import django

django.setup()

from django.conf import settings
from django.core.management import call_command
from django.test import Client
from django_celery_beat.models import IntervalSchedule, PeriodicTask
from django_scopes import scope, scopes_disabled
from pretalx.celery_app import app
from pretalx.event.domain.event import create_event
from pretalx.event.domain.organiser import create_organiser_with_team
from pretalx.person.domain.user import create_user
from pretalx.schedule.domain.release import freeze_schedule
from pretalx.schedule.domain.slot import move_slot
from pretalx.submission.domain.submission import create_submission
from pretalx.submission.models import Submission

from tenantfair.models import Run

SPEAKERS = {"spring": 5, "autumn": 3}


def until(condition, what):
    deadline = time.monotonic() + 300
    while not (found := condition()):
        assert time.monotonic() < deadline, f"never happened: {what}"
        time.sleep(0.5)
    return found


@contextmanager
def running(*arguments):
    with subprocess.Popen([sys.executable, "-m", *arguments]) as process:
        try:
            yield
        finally:
            process.terminate()


def make_event(slug, organiser):
    """Release a schedule with a talk of each speaker. That leaves a mail for each in the outbox."""
    day = date.today() + timedelta(days=30)
    fields = {"name": slug, "slug": slug, "date_from": day, "date_to": day, "email": f"orga@{slug}.test"}
    with scopes_disabled():
        event = create_event(organiser=organiser, locales=["en"], locale="en", is_public=True, **fields)
    with scope(event=event):
        room = event.rooms.create(name="Hall")
        for number in range(SPEAKERS[slug]):
            speaker = create_user(email=f"speaker{number}@{slug}.test", name=f"Speaker {number}", event=event)
            talk = Submission(
                event=event, title=f"{slug} talk {number}", submission_type=event.cfp.default_type
            )
            create_submission(submission=talk, user=speaker, speakers=[speaker])
            Submission.objects.filter(pk=talk.pk).update(state="confirmed")
            slot = event.wip_schedule.talks.create(submission=talk, is_visible=True)
            move_slot(slot, event.datetime_from + timedelta(hours=9 + number), room=room)
        freeze_schedule(event.wip_schedule, "v1", notify_speakers=True)
    return event


def follow(client, started):
    """Poll the progress page that a request was sent to, and return the last answer."""
    assert "async_id=" in started.url, started.url

    def answer():
        response = client.get(started.url)
        return response if response.streaming or response.status_code != 200 else None

    return until(answer, f"{started.url} ends")


def send_mail(client, event):
    done = follow(client, client.post(event.orga_urls.send_outbox))
    assert done.url == event.orga_urls.sent_mails
    with scope(event=event):
        until(lambda: not event.queued_mails.filter(sent=None).exists(), "all mail is sent")
    sent = "".join(path.read_text() for path in settings.EMAIL_FILE_PATH.iterdir())
    for number in range(SPEAKERS[event.slug]):
        assert sent.count(f"To: speaker{number}@{event.slug}.test") == 1
    return f"{SPEAKERS[event.slug]} mails sent"


def export_schedule(client, event):
    done = follow(client, client.get(event.orga_urls.schedule_export_download))
    archive = zipfile.ZipFile(io.BytesIO(done.getvalue()))
    schedule = archive.read(f"{event.slug}/{event.slug}/schedule/export/schedule.xml").decode()
    assert schedule.count(f"<title>{event.slug} talk ") == SPEAKERS[event.slug]
    return f"a schedule of {len(archive.namelist())} files exported"


def fire_from_the_database(event):
    """Let django-celery-beat send a task whose row was written by code."""
    task = "pretalx.schedule.update_unreleased_schedule_changes"
    interval = IntervalSchedule.objects.create(every=1, period=IntervalSchedule.SECONDS)
    fired = Run.objects.filter(tenant_id=event.slug, task_path=f"celery:{task}")
    before = fired.count()
    kwargs = json.dumps({"event": event.slug})
    PeriodicTask.objects.create(name="often", task=task, interval=interval, kwargs=kwargs)
    with running("celery", "--app=pretalx.celery_app", "--quiet", "beat", "--scheduler=django"):
        until(lambda: fired.count() >= before + 2, "two ticks")


def main():
    call_command("collectstatic", interactive=False, verbosity=0)
    call_command("migrate", verbosity=0)
    call_command("check")
    user = create_user(email="orga@pretalx.test", name="Orga", is_administrator=True)
    organiser, _ = create_organiser_with_team(name="Seasons", slug="seasons", users=[user])
    events = [make_event(slug, organiser) for slug in SPEAKERS]
    client = Client(SERVER_NAME="localhost")
    client.force_login(user)

    report = [", ".join(f"{name} {version(name)}" for name in ("pretalx", "celery", "django"))]
    with running("django", "tenantfair_worker"):
        until(app.control.ping, "the worker answers a ping")
        report += [
            f"{each.slug}: {send_mail(client, each)}, {export_schedule(client, each)}" for each in events
        ]
        fire_from_the_database(events[0])
        report.append(f"django-celery-beat {version('django-celery-beat')}: its ticks ran")
        until(lambda: not Run.objects.filter(finished_at=None).exists(), "every run ends")

    counts = Counter(Run.objects.values_list("scope_key", "task_path", "status"))
    report += [
        f"{number:4} {status} {tenant or '-':8} {task}"
        for (tenant, task, status), number in sorted(counts.items())
    ]
    print(*report, sep="\n")
    assert {status for _, _, status in counts} == {"completed"}
    for event in events:
        tenant = event.slug
        # The tenant function knows nothing of this task: it inherits the tenant of the task that sends it.
        assert counts[tenant, "celery:pretalx.mail.send_draft", "completed"] == SPEAKERS[event.slug]
        assert counts[tenant, "celery:pretalx.agenda.export_schedule_html", "completed"] == 1
    print("Passed.")


if __name__ == "__main__":
    main()
