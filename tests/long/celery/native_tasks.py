"""Tasks of `django.tasks` in a Celery project."""

import threading
import time

from django.conf import settings

from tenantfair import process_kind, task
from tenantfair.tenants import current_tenant

CLIENT = threading.local()


@task
def upload():
    """Return whose API client the task finds in its thread."""
    return vars(CLIENT).setdefault("owner", current_tenant())


@task
def kinds():
    return [process_kind(), getattr(settings, "KIND", None)]


@task(timeout=0.5, retry_limit=0)
def oversleep():
    time.sleep(90)


@task
def starts_daemons():
    return threading.Thread().daemon
