"""The settings of pretalx, with the lines that move it to tenantfair."""

import os
import sys
from pathlib import Path

import pretalx
from pretalx.settings import *  # noqa: F403
from pretalx.settings import DATA_DIR, INSTALLED_APPS, STATICFILES_DIRS, STORAGES

INSTALLED_APPS += ["tenantfair", "django_celery_beat"]
TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}}
TENANTFAIR = {
    "DEFAULT_MAX_ACTIVE_RUNS": 2,
    "CELERY": {"APP": "pretalx.celery_app.app", "TENANT": f"{__name__}.tenant_of"},
}
CELERY_BROKER_URL = CELERY_RESULT_BACKEND = "tenantfair://"
CELERY_TASK_ALWAYS_EAGER = False


def tenant_of(name, args, kwargs):
    from pretalx.event.models import Event

    return Event.objects.get(pk=kwargs["event_id"]).slug if kwargs.get("event_id") else kwargs.get("event")


# The rest keeps the trial off the network: it has no Redis and no mail server, and builds nothing.
CACHES = {"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}}
SESSION_ENGINE = "django.contrib.sessions.backends.db"
EMAIL_BACKEND = "django.core.mail.backends.filebased.EmailBackend"
EMAIL_FILE_PATH = DATA_DIR / "mail"
STORAGES["staticfiles"] = {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"}
STATICFILES_DIRS += [Path(pretalx.__file__).with_name("frontend") / "schedule-editor/dist"]


def _refuse_the_network(event, arguments):
    if event == "socket.getaddrinfo" or (event == "socket.connect" and isinstance(arguments[1], tuple)):
        print(f"{event} was attempted: {arguments}", file=sys.stderr, flush=True)
        os._exit(1)


sys.addaudithook(_refuse_the_network)
