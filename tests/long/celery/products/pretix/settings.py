"""pretix on PostgreSQL and Redis. It fetches no exchange rates, and writes its mail to files."""

import os

from tests.long.celery.products.network import CACHE_URL, FOLDER, OLD_BROKER_URL

os.environ.update(
    PRETIX_CONFIG_FILE=os.devnull,
    PRETIX_PRETIX_DATADIR=str(FOLDER / "data"),
    PRETIX_PRETIX_URL="http://testserver",
    PRETIX_PRETIX_ECB_RATES="off",
    PRETIX_DATABASE_BACKEND="postgresql",
    PRETIX_DATABASE_NAME="postgres",
    PRETIX_REDIS_LOCATION=CACHE_URL,
    PRETIX_CELERY_BROKER=OLD_BROKER_URL,
    PRETIX_CELERY_BACKEND=OLD_BROKER_URL,
    PRETIX_MAIL_ADMINS="admin@pretix.test",
    PRETIX_METRICS_ENABLED="on",
    PRETIX_METRICS_PASSPHRASE="secret",
)

from pretix.settings import *  # noqa: F403

EMAIL_BACKEND = "django.core.mail.backends.filebased.EmailBackend"
EMAIL_FILE_PATH = FOLDER / "mail"
