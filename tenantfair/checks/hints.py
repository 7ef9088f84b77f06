"""The hint of each system check. The settings reference says what each one means."""

from __future__ import annotations

from typing import Final

from tenantfair.backend import USE_SCHEMAS

HINTS: Final = {
    "tenantfair.E001": "Correct the named key; the settings reference lists all keys and their ranges.",
    "tenantfair.E003": 'Runs need PostgreSQL: set its "ENGINE" to "django.db.backends.postgresql".',
    "tenantfair.E004": (
        "Give the dotted path of a synchronous callable that takes a request and returns a tenant id or None."
    ),
    "tenantfair.E005": "Install psycopg 3.2 or newer; Django prefers it where both are installed.",
    "tenantfair.E006": (
        "Let allow_migrate() accept the app label tenantfair on that alias, or change"
        ' TENANTFAIR["DATABASE"] or OPTIONS["database"] of the entry of TASKS.'
    ),
    "tenantfair.E007": "PostgreSQL 15 or newer is needed.",
    "tenantfair.E008": "Create the database with ENCODING 'UTF8' and migrate it.",
    "tenantfair.E009": "Run `manage.py tenantfair_doctor --reinstall --fix`; it names what is left.",
    "tenantfair.E010": (
        'Add "tenantfair.*": None to CACHEOPS, and remove any entry for a single model of tenantfair.'
    ),
    "tenantfair.E011": "Correct the named key; the guide to periodic tasks lists all keys.",
    "tenantfair.E012": (
        'Write "app_label.Model", or "app_label.Model.field" if the tenant id is not the primary key.'
    ),
    "tenantfair.E013": USE_SCHEMAS,
    "tenantfair.E014": "Upgrade django-tenants.",
    "tenantfair.E015": "Remove it. Change caps with the list's actions.",
    "tenantfair.W001": (
        'Add to settings: TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}}.'
    ),
    "tenantfair.W002": "Let db_for_read() and db_for_write() return that alias for the app label tenantfair.",
    "tenantfair.W003": (
        'Remove "isolation_level" from the alias\'s OPTIONS (and default_transaction_isolation from the'
        " database and role), or retry the commits that fail. But no retry helps a transaction that enqueues"
        " or sets limits for a tenant and also sends a task of that tenant with send_at_once."
    ),
    "tenantfair.W004": 'Put "django_tasks" into INSTALLED_APPS, before "tenantfair".',
    "tenantfair.W005": "Let both aliases name the same database on the same server, and not a replica.",
    "tenantfair.W006": "Correct the name, or add it to QUEUES of the entry of TASKS.",
    "tenantfair.W008": (
        'For an interval, replace "cron" with "every", such as "every": "90m". For a day of every other'
        " week, tick weekly and skip in the task."
    ),
    "tenantfair.W009": (
        'Set RETENTION, such as {"completed": "7d", "cancelled": "7d", "failed": "90d"}. If you run'
        " tenantfair_prune instead, silence this check."
    ),
    "tenantfair.W010": (
        'Set DEFAULT_TIMEOUT, such as "30m". If every task has a limit of its own, silence this check.'
    ),
    "tenantfair.W011": 'Install "psycopg[binary]" or "psycopg[c]".',
    "tenantfair.W012": "Upgrade tenantfair, or go back to the library's previous version.",
    "tenantfair.W013": (
        "Correct the key, or remove it once no process of another release reads these settings."
    ),
}
