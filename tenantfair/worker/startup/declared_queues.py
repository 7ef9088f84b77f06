"""Computes the queues of a worker that serves all but some."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from django.core.exceptions import ImproperlyConfigured

from tenantfair import frameworks
from tenantfair.backend import TenantFairBackend
from tenantfair.compat import task_backends
from tenantfair.exceptions import ConfigurationError


def all_but(excluded: Collection[str]) -> list[str]:
    """Return the project's declared queues without `excluded`. Raises `ConfigurationError`."""
    declared = _of_backends()
    for framework in frameworks.enabled().values():
        framework.preload()
        declared |= framework.declared_queues()
    if not declared:
        raise ConfigurationError(
            "--exclude-queue needs declared queues: list them in the QUEUES of TASKS, or use --queue"
        )
    known = ", ".join(sorted(declared))
    if unknown := [name for name in excluded if name not in declared]:
        raise ConfigurationError(
            f"--exclude-queue names {unknown[0]!r}, but the declared queues are: {known}. Correct the name,"
            " or declare the queue"
        )
    if not (left := sorted(declared.difference(excluded))):
        raise ConfigurationError(
            f"--exclude-queue leaves none of the declared queues: {known}. Exclude fewer"
        )
    return left


def _of_backends() -> set[str]:
    backends = []
    for alias in task_backends:
        with suppress(ImproperlyConfigured):  # the system checks report a backend that cannot be loaded
            backends.append(task_backends[alias])
    ours = [backend for backend in backends if isinstance(backend, TenantFairBackend)]
    # An empty QUEUES allows every name, and nothing would serve those.
    if unlisted := [backend.alias for backend in ours if not backend.queues]:
        raise ConfigurationError(
            f"--exclude-queue needs declared queues: list them in TASKS[{unlisted[0]!r}]['QUEUES'],"
            " or use --queue"
        )
    return {str(name) for backend in ours for name in backend.queues}
