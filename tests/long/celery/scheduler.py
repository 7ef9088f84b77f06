"""A scheduler for beat that saves through Django's connection, as django-celery-beat's does."""

from celery.beat import Scheduler
from django.db import connection


class DatabaseScheduler(Scheduler):
    def sync(self):
        with connection.cursor() as cursor:
            cursor.execute("INSERT INTO saved_ticks VALUES (%s)", [self.schedule["often"].total_run_count])
