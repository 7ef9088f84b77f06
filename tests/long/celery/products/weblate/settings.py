"""Weblate's example settings, on PostgreSQL and Redis. It asks no other host, and writes mail to files."""

from weblate.settings_example import *  # noqa: F403
from weblate.settings_example import CACHES, DATABASES, LOGGING

from tests.long.celery.products.network import CACHE_URL, FOLDER, OLD_BROKER_URL

DEBUG = False
SECRET_KEY = "only for tests"
ADMINS = ("admin@weblate.test",)
SITE_DOMAIN = OTP_WEBAUTHN_RP_ID = "localhost"
SITE_URL = "http://localhost"
OTP_WEBAUTHN_ALLOWED_ORIGINS = [SITE_URL]
DATA_DIR, CACHE_DIR, MEDIA_ROOT, STATIC_ROOT = (
    str(FOLDER / name) for name in ("data", "cache", "data/media", "cache/static")
)
DATABASES["default"].update(NAME="postgres", USER="postgres", HOST="")
CACHES["default"]["LOCATION"] = CACHE_URL
CACHES["avatar"]["LOCATION"] = f"{CACHE_DIR}/avatar"
CELERY_BROKER_URL = CELERY_RESULT_BACKEND = OLD_BROKER_URL
EMAIL_BACKEND = "django.core.mail.backends.filebased.EmailBackend"
EMAIL_FILE_PATH = FOLDER / "mail"
# The background checks include one for a newer release.
ENABLE_AVATARS = WEBSITE_ALERTS_ENABLED = BACKGROUND_ADMIN_CHECKS = False
# Two tasks race for a new glossary's repository, and fail on Celery's own worker too.
CREATE_GLOSSARIES = False
LOGGING["loggers"]["weblate"]["level"] = LOGGING["loggers"]["weblate.vcs"]["level"] = "WARNING"
VCS_ALLOW_SCHEMES, VCS_ALLOW_HOSTS = {"git"}, {"127.0.0.1"}
