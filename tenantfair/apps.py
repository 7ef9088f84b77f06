"""The app's entry in Django's registry: connects checks, receivers and the hooks into other libraries."""

from __future__ import annotations

import os
import signal
import sys
import threading
from contextlib import suppress
from importlib import import_module
from typing import Any

from django.apps import AppConfig
from django.core.exceptions import ImproperlyConfigured
from django.db.models.signals import post_migrate, pre_migrate, pre_save
from django.utils.translation import gettext_lazy as _

from tenantfair.exceptions import ConfigurationError


def _obey_sigterm_as_init() -> None:
    """Let SIGTERM end a starting worker that is PID 1: there the kernel drops a signal without a handler."""
    if (
        os.getpid() == 1
        and sys.argv[1:2] == ["tenantfair_worker"]
        and threading.current_thread() is threading.main_thread()
        and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    ):
        signal.signal(signal.SIGTERM, lambda *_: os._exit(0))


# Here, because Django imports this module before any models, and long before it loads the command.
_obey_sigterm_as_init()


class TenantFairConfig(AppConfig):
    """`tenantfair` in INSTALLED_APPS."""

    name = "tenantfair"
    verbose_name = _("Tenantfair")
    default_auto_field = "django.db.models.BigAutoField"

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        # Before any app's models or admin modules are imported, since some of them import psycopg.
        _require_psycopg()
        super().__init__(*args, **kwargs)

    def import_models(self) -> None:
        super().import_models()
        from tenantfair.conf import early_hooks

        # Here, because an earlier app may send a task in its `ready()`.
        with suppress(ImportError, TypeError):  # the system checks report it
            for hook in early_hooks():
                hook.load()()

    def ready(self) -> None:
        from tenantfair import checks, compat, frameworks, metrics, policy, schema, tenants
        from tenantfair.current import run_metadata
        from tenantfair.db import integrations, tenant_schemas
        from tenantfair.models import PeriodicTask
        from tenantfair.periodic.rows import validate_row

        PeriodicTask.validate_row = validate_row
        integrations.restrict_to_postgresql()
        integrations.exempt_from_cachalot()
        tenants.keep_from_new_threads(run_metadata.current)
        compat.register_checks()
        checks.register_checks()
        metrics.connect()
        with suppress(ConfigurationError):  # the system checks report it
            for framework in frameworks.enabled().values():
                framework.ready()
        pre_migrate.connect(schema.prepare_unmigrated, sender=self, dispatch_uid="tenantfair.schema")
        post_migrate.connect(policy.boot.restore_policy_row, sender=self, dispatch_uid="tenantfair.policy")
        pre_save.connect(_rewind_cursor, sender=self.get_model("Policy"), dispatch_uid="tenantfair.cursor")
        pre_save.connect(_recount_batch, sender=self.get_model("Batch"), dispatch_uid="tenantfair.batch")
        if tenant_schemas.tenant_connection() is not None:
            from tenantfair.contrib.django_tenants import guard_used_names

            guard_used_names()


def _require_psycopg() -> None:
    try:
        import_module("psycopg")
    except ImportError as error:
        raise ImproperlyConfigured(
            "tenantfair.E005: psycopg cannot be imported. Install psycopg 3.2 or newer with its libpq, for"
            ' example "psycopg[binary]"; psycopg2 is not enough.'
        ) from error


def _recount_batch(sender: Any, instance: Any, raw: bool, using: str, **_: Any) -> None:
    """Leave out the unfinished count of a batch that `loaddata` saves: the triggers count its members."""
    if raw:
        stored = sender.objects.using(using).filter(pk=instance.pk).values_list("unfinished", flat=True)
        instance.unfinished = stored.first() or 0


def _rewind_cursor(instance: Any, raw: bool, **_: Any) -> None:
    """Reset the cursor of a policy that `loaddata` saves: the loaded tenants get new ring positions."""
    if raw:
        instance.scan_ring_position = instance.scan_turn_used = 0
        instance.scan_lap_end = None
