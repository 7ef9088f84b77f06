"""Keeps the tenant scope that a caller has set up, while a backend's `attempt_context()` sets another.

Such a context may clear the scope when it is left, whatever that was before.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from contextvars import copy_context

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.urls import get_script_prefix, get_urlconf, set_script_prefix, set_urlconf
from django.utils import timezone, translation

from tenantfair.db import dedicated
from tenantfair.db.tenant_schemas import schema_restored, with_current_schema
from tenantfair.utils.own_connections import close_own_connections, own_connections


@contextmanager
def restored() -> Iterator[None]:
    """Put back the schema of django-tenants and the tenant of django-multitenant after the block."""
    with schema_restored(), ExitStack() as stack:
        if multitenant := sys.modules.get("django_multitenant.utils"):
            stack.callback(multitenant.set_current_tenant, multitenant.get_current_tenant())
        yield


def call_in_thread(function: Callable[[], object]) -> None:
    """Call `function` with thread-locals and sessions of its own, but in the caller's open transactions."""
    shared = [each for each in own_connections() if each.connection is not None and not each.autocommit]
    as_caller = _with_locale_and_urls(with_current_schema(function))
    with ExitStack() as stack, ThreadPoolExecutor(1) as thread:
        for connection in shared:
            connection.inc_thread_sharing()
            stack.callback(connection.dec_thread_sharing)
        try:
            job = thread.submit(copy_context().run, _call, as_caller, shared)
        except RuntimeError:  # the interpreter is exiting
            copy_context().run(function)
        else:
            job.result()


def _with_locale_and_urls(function: Callable[[], object]) -> Callable[[], None]:
    """Return a function that calls `function` with this thread's language, time zone and URLs.

    The project's own `Local`s are not passed on, because one may hold the caller's scope in a mutable object.
    """
    language, zone = translation.get_language(), timezone.get_current_timezone()
    prefix, urlconf = get_script_prefix(), get_urlconf()

    def call() -> None:
        set_script_prefix(prefix)
        set_urlconf(urlconf)
        with translation.override(language), timezone.override(zone):
            function()

    return call


def _call(function: Callable[[], object], shared: list[BaseDatabaseWrapper]) -> None:
    with ExitStack() as stack:
        stack.callback(close_own_connections)
        for alias, settings in list(connections.settings.items()):
            if settings["OPTIONS"].get("pool"):  # callers may hold all its connections
                own = stack.enter_context(closing(dedicated.create(alias, settings["OPTIONS"])))
                stack.enter_context(dedicated.installed(own))
        for connection in shared:
            stack.enter_context(dedicated.installed(connection))
        function()
