"""Lists the system checks, each with its meaning and its hint."""

from __future__ import annotations

from typing import Final, NamedTuple

from tenantfair.backend import USE_SCHEMAS


class Check(NamedTuple):
    id: str
    meaning: str
    hint: str


CHECKS: Final = {
    check.id: check
    for check in (
        Check(
            "tenantfair.E001",
            "settings.TENANTFAIR cannot work as it is.",
            "Correct the named key; the settings reference lists all keys and their ranges.",
        ),
        Check(
            "tenantfair.E003",
            "The database is not PostgreSQL.",
            'Runs need PostgreSQL: set its "ENGINE" to "django.db.backends.postgresql".',
        ),
        Check(
            "tenantfair.E004",
            "TenantMiddleware has no usable TENANT_FROM_REQUEST, so no request would be answered.",
            "Give the dotted path of a synchronous callable that takes a request and returns a tenant id"
            " or None.",
        ),
        Check(
            "tenantfair.E005",
            "The connection runs on psycopg2.",
            "Install psycopg 3.2 or newer; Django prefers it where both are installed.",
        ),
        Check(
            "tenantfair.E006",
            "A database router keeps tenantfair's tables off the database that its runs belong to.",
            "Let allow_migrate() accept the app label tenantfair on that alias, or change"
            ' TENANTFAIR["DATABASE"] or OPTIONS["database"] of the entry of TASKS.',
        ),
        Check(
            "tenantfair.E007",
            "The PostgreSQL server is too old.",
            "PostgreSQL 15 or newer is needed.",
        ),
        Check(
            "tenantfair.E008",
            "The database is not encoded in UTF8, so task arguments and tenant ids would not fit.",
            "Create the database with ENCODING 'UTF8' and migrate it.",
        ),
        Check(
            "tenantfair.E009",
            "All migrations are applied, but the database lacks what they install, so no run would start.",
            "Run `manage.py tenantfair_doctor --reinstall --fix`; it names what is left.",
        ),
        Check(
            "tenantfair.E010",
            "A query cache serves tenantfair's tables, so finished runs and changed caps would not be seen.",
            'Add "tenantfair.*": None to CACHEOPS, and remove any entry for a single model of tenantfair.',
        ),
        Check(
            "tenantfair.E011",
            "An entry of PERIODIC cannot be fired as it is.",
            "Correct the named key; the guide to periodic tasks lists all keys.",
        ),
        Check(
            "tenantfair.E012",
            "TENANT_MODEL names no installed model, or no unique field of it.",
            'Write "app_label.Model", or "app_label.Model.field" if the tenant id is not the primary key.',
        ),
        Check(
            "tenantfair.E013",
            "The project uses django-tenants, but a task backend would run every task in the public schema.",
            USE_SCHEMAS,
        ),
        Check(
            "tenantfair.E014",
            "django-tenants is so old that one thread's schema can reach another.",
            "Upgrade django-tenants.",
        ),
        Check(
            "tenantfair.E015",
            "An admin class has `list_editable`, which only the list of periodic tasks supports.",
            "Remove it. Change caps with the list's actions.",
        ),
        Check(
            "tenantfair.W001",
            "No entry of TASKS uses tenantfair, so task.enqueue() does not reach it.",
            'Add to settings: TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}}.',
        ),
        Check(
            "tenantfair.W002",
            "Database routers send queries about tenantfair's models to another alias than"
            ' TENANTFAIR["DATABASE"].',
            "Let db_for_read() and db_for_write() return that alias for the app label tenantfair.",
        ),
        Check(
            "tenantfair.W003",
            "Transactions do not start at READ COMMITTED. Workers do, but elsewhere claims are refused, and a"
            " commit that enqueues can fail with a serialization failure.",
            'Retry such commits, or remove "isolation_level" from the alias\'s OPTIONS (and'
            " default_transaction_isolation from the database and role).",
        ),
        Check(
            "tenantfair.W004",
            "On Django 5.2 the django-tasks backport is not an installed app.",
            'Put "django_tasks" into INSTALLED_APPS, before "tenantfair".',
        ),
        Check(
            "tenantfair.W005",
            "LISTEN_DATABASE leads to another database than DATABASE, so no wake-up would arrive.",
            "Let both aliases name the same database on the same server, and not a replica.",
        ),
        Check(
            "tenantfair.W006",
            "A setting such as QUEUE_CAPS names a queue that no backend accepts, so it has no effect.",
            "Correct the name, or add it to QUEUES of the entry of TASKS.",
        ),
        Check(
            "tenantfair.W008",
            "A step in a cron expression of PERIODIC, such as */90, does not give that interval.",
            'For an interval, replace "cron" with "every", such as "every": "90m". For a day of every other'
            " week, tick weekly and skip in the task.",
        ),
        Check(
            "tenantfair.W009",
            "Completed runs are never deleted, so their table grows without limit (`--deploy` only).",
            'Set RETENTION, such as {"completed": "7d", "cancelled": "7d", "failed": "90d"}. If you run'
            " tenantfair_prune instead, silence this check.",
        ),
        Check(
            "tenantfair.W010",
            "There is no default time limit, so a task that hangs keeps its thread (`--deploy` only).",
            'Set DEFAULT_TIMEOUT, such as "30m". If every task has a limit of its own, silence this check.',
        ),
        Check(
            "tenantfair.W011",
            "psycopg runs in pure Python, which slows all queries (`--deploy` only, unless beside psycopg2).",
            'Install "psycopg[binary]" or "psycopg[c]".',
        ),
        Check(
            "tenantfair.W012",
            "An installed library no longer has an undocumented name that tenantfair uses.",
            "Upgrade tenantfair, or go back to the library's previous version.",
        ),
        Check(
            "tenantfair.W013",
            "settings.TENANTFAIR has an unknown key, which has no effect.",
            "Correct the key, or remove it once no process of another release reads these settings.",
        ),
    )
}
