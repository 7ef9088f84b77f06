"""The app of pretalx, and a tenant function that reads the event from a task's arguments."""

from pretalx.celery_app import app  # noqa: F401


def tenant_of(name, args, kwargs):
    from pretalx.event.models import Event

    return Event.objects.get(pk=kwargs["event_id"]).slug if kwargs.get("event_id") else kwargs.get("event")
