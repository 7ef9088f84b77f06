"""Computes the queues that a worker's flags choose."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from django.core.exceptions import ImproperlyConfigured

from tenantfair import frameworks
from tenantfair.backend import TenantFairBackend
from tenantfair.compat import task_backends
from tenantfair.core.values import listed_queues, queue_text
from tenantfair.exceptions import ConfigurationError


def chosen(named: str | list[str] | None, excluded: str | list[str] | None) -> list[str] | None:
    """Return the queues that `--queue` and `--exclude-queue` choose, or None for all."""
    names = _names(named)
    if others := _names(excluded):
        return all_but(others)
    return None if named is None or "*" in set(names) - listed_queues() else names


def _names(given: str | list[str] | None) -> list[str]:
    """Split at commas, except the name of a declared queue. `call_command()` may pass on one string."""
    names, listed = [], listed_queues()
    for text in [given] if isinstance(given, str) else given or []:
        parts = [text] if text in listed else [part.strip() for part in text.split(",")]
        if not all(part in {"*", *listed} or (part and "*" not in part) for part in parts):
            raise ConfigurationError(f"{text!r} is not a queue's name, a list such as 'a,b', or '*' for all")
        names += parts
    return names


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
    return {queue_text(name) for backend in ours for name in backend.queues}
