"""The app of pretix. Its tenant function is the guide's recipe."""

from pretix.celery_app import app  # noqa: F401

from tests.support import celery_guide

exec(celery_guide.snippet("With `django-scopes`"))
