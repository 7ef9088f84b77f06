"""An organiser sends mail and exports the schedules of two events, and beat sends a task."""

import io
import json
import zipfile
from datetime import date, timedelta

from django.test import Client
from django_celery_beat.models import IntervalSchedule, PeriodicTask
from django_scopes import scope, scopes_disabled
from pretalx.common.models.settings import GlobalSettings
from pretalx.event.domain.event import create_event
from pretalx.event.domain.organiser import create_organiser_with_team
from pretalx.person.domain.user import create_user
from pretalx.schedule.domain.release import freeze_schedule
from pretalx.schedule.domain.slot import move_slot
from pretalx.submission.domain.submission import create_submission
from pretalx.submission.models import Submission

from tests.long.celery.products.using import beat, mails_to, runs, tenants_of, until

SPEAKERS = {"spring": 5, "autumn": 3}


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
    for number in range(SPEAKERS[event.slug]):
        assert len(mails_to(f"speaker{number}@{event.slug}.test")) == 1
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
    fired = runs(task, tenant_id=event.slug)
    before = fired.count()
    kwargs = json.dumps({"event": event.slug})
    PeriodicTask.objects.create(name="often", task=task, interval=interval, kwargs=kwargs)
    with beat("--scheduler=django"):
        until(lambda: fired.count() >= before + 2, "two ticks")


def flows():
    GlobalSettings().settings.update_check_enabled = False
    user = create_user(email="orga@pretalx.test", name="Orga", is_administrator=True)
    organiser, _ = create_organiser_with_team(name="Seasons", slug="seasons", users=[user])
    events = [make_event(slug, organiser) for slug in SPEAKERS]
    client = Client(SERVER_NAME="localhost")
    client.force_login(user)

    for event in events:
        yield f"{event.slug}: {send_mail(client, event)}, {export_schedule(client, event)}"
    fire_from_the_database(events[0])
    yield "django-celery-beat: its ticks ran"

    # The tenant function knows nothing of this task: it inherits the tenant of the task that sends it.
    assert tenants_of("send_draft") == SPEAKERS
    assert tenants_of("export_schedule_html") == dict.fromkeys(SPEAKERS, 1)
