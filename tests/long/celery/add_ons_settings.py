"""The project with django-celery-results as its result backend and djcelery-email as its mail backend."""

import os
from pathlib import Path

from tests.long.celery.settings import *  # noqa: F403
from tests.long.celery.settings import INSTALLED_APPS, TENANTFAIR
from tests.long.processes import ledger

INSTALLED_APPS += ["django_celery_results", "djcelery_email"]
del TENANTFAIR["CELERY"]["TENANT"]

CELERY_RESULT_BACKEND = "django-db"
CELERY_RESULT_EXTENDED = True
CELERY_IMPORTS = ["djcelery_email.tasks"]
EMAIL_BACKEND = "djcelery_email.backends.CeleryEmailBackend"
CELERY_EMAIL_BACKEND = "django.core.mail.backends.filebased.EmailBackend"
EMAIL_FILE_PATH = Path(os.environ[ledger.VARIABLE]).with_name("mail")
