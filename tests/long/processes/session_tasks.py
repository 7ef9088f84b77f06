"""Tasks that say which session they have, and what an earlier task has left in it."""

from celery import Celery
from django.db import connection

from tenantfair.compat import task
from tenantfair.execution.connections import store
from tests.long.processes import ledger

app = Celery("sessions", broker="tenantfair://", set_as_current=False)


def tenant_of(name, args, kwargs):
    return "acme"


@task
def look(idle_seconds=600):
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid(), nullif(current_setting('app.tenant', true), '')")
        session, left = cursor.fetchone()
        cursor.execute("SET app.tenant = 'acme'")
    store.IDLE_SECONDS = idle_seconds
    ledger.append({"event": "look", "session": session, "left": left})


@task
async def look_on_loop(idle_seconds=600):
    await look.acall(idle_seconds)


@app.task
def look_in_celery():
    look.call()
