"""pretalx with django-celery-beat, on PostgreSQL and Redis. It builds nothing, and writes mail to files."""

import os
from pathlib import Path

import pretalx

from tests.long.celery.products.network import CACHE_URL, FOLDER, OLD_BROKER_URL

os.environ.update(
    PRETALX_CONFIG_FILE=os.devnull,
    PRETALX_NO_INITIAL_LOG="1",
    PRETALX_DATA_DIR=str(FOLDER / "data"),
    PRETALX_FILESYSTEM_STATIC=str(FOLDER / "static"),
    PRETALX_DB_TYPE="postgresql",
    PRETALX_DB_NAME="postgres",
    PRETALX_REDIS=CACHE_URL,
    PRETALX_CELERY_BROKER=OLD_BROKER_URL,
    PRETALX_CELERY_BACKEND=OLD_BROKER_URL,
)

from pretalx.settings import *  # noqa: F403
from pretalx.settings import INSTALLED_APPS, STATICFILES_DIRS, STORAGES

INSTALLED_APPS += ["django_celery_beat"]
EMAIL_BACKEND = "django.core.mail.backends.filebased.EmailBackend"
EMAIL_FILE_PATH = FOLDER / "mail"
STORAGES["staticfiles"] = {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"}
STATICFILES_DIRS += [Path(pretalx.__file__).with_name("frontend") / "schedule-editor/dist"]
