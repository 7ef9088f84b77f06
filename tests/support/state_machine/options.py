"""The state machine's steps that edit caps and options: each is done for real and to a reference."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import pytest

from tenantfair import policy
from tenantfair.exceptions import InvalidOption, StaleVersion


@dataclass
class Options:
    """What one partition is expected to store. The fields have the names of its columns."""

    max_active: int | None = None
    partition_version: int = 0
    weight: int = 1
    rate: str | None = None
    burst: int | None = None
    paused: bool = False
    group_key: str | None = None


@dataclass
class Settings:
    """The expected policy and partitions. Each step writes at `offset` from the stored version."""

    cap: int
    version: int = 1
    budget: int = 32
    paused: bool = False
    paused_queues: set[str] = field(default_factory=set)
    tenants: dict[str, Options] = field(default_factory=dict)

    def of(self, tenant: str | None) -> Options:
        return self.tenants.get(tenant or "", Options())

    # The domain

    def put_default(self, cap: int, offset: int | None, *, using: str) -> None:
        if self._write_policy(offset, policy.put_default, cap, using=using):
            self.cap = cap

    def put_scan_budget(self, budget: int, offset: int | None, *, using: str) -> None:
        if self._write_policy(offset, policy.put_scan_budget, budget, using=using):
            self.budget = budget

    def pause_domain(self, paused: bool, offset: int | None, *, using: str) -> None:
        if self._write_policy(offset, policy.pause_domain if paused else policy.resume_domain, using=using):
            self.paused = paused

    def pause_queue(self, queue: str, paused: bool, offset: int | None, *, using: str) -> None:
        if self._write_policy(
            offset, policy.pause_queue if paused else policy.resume_queue, queue, using=using
        ):
            self.paused_queues = self.paused_queues | {queue} if paused else self.paused_queues - {queue}

    def _write_policy(
        self, offset: int | None, write: Callable[..., Any], *arguments: Any, using: str
    ) -> bool:
        is_written = _is_written(self.version, offset, lambda seen: write(*arguments, using=using, **seen))
        self.version += is_written
        return is_written

    # Tenants

    def put_override(self, tenant: str | None, cap: int, offset: int | None, *, using: str) -> None:
        if self._write_tenant(tenant, offset, policy.put_override, cap, using=using):
            self.of(tenant).max_active = cap

    def reset_override(self, tenant: str | None, offset: int | None, *, using: str) -> None:
        if (tenant or "") not in self.tenants:
            _is_written(None, offset, lambda seen: policy.reset_override(tenant, using=using, **seen))
        elif self._write_tenant(tenant, offset, policy.reset_override, using=using):
            self.of(tenant).max_active = None

    def pause(self, tenant: str | None, paused: bool, offset: int | None, *, using: str) -> None:
        if self._write_tenant(tenant, offset, policy.pause if paused else policy.resume, using=using):
            self.of(tenant).paused = paused

    def configure(self, tenant: str | None, given: dict[str, Any], offset: int | None, *, using: str) -> None:
        if self._write_tenant(tenant, offset, policy.configure, **given, using=using):
            options = self.of(tenant)
            vars(options).update(given)
            options.weight = options.weight or 1

    def regroup(self, tenant: str | None, parent: str | None, *, using: str) -> None:
        scope, former = tenant or "", self.of(tenant).group_key
        if parent is not None and (
            scope in (parent, former) or self.of(parent).group_key not in (None, parent)
        ):
            with pytest.raises(InvalidOption):
                policy.configure(tenant, parent=parent, using=using)
            return
        self._write_tenant(tenant, None, policy.configure, parent=parent, using=using)
        if former == scope:
            return
        self.of(tenant).group_key = parent
        for name in {former, parent} - {None}:
            has_members = any(each.group_key == name != key for key, each in self.tenants.items())
            options = self.tenants.setdefault(name, Options())
            # Becoming a parent, or ceasing to be one, raises the version.
            options.partition_version += has_members != (options.group_key == name)
            options.group_key = name if has_members else None

    def _write_tenant(
        self,
        tenant: str | None,
        offset: int | None,
        write: Callable[..., Any],
        *arguments: Any,
        **options: Any,
    ) -> bool:
        version = self.of(tenant).partition_version
        if not _is_written(version, offset, lambda seen: write(tenant, *arguments, **options, **seen)):
            return False
        self.tenants.setdefault(tenant or "", Options()).partition_version += 1
        return True


def _is_written(version: int | None, offset: int | None, write: Callable[[dict[str, int]], Any]) -> bool:
    """Write, expecting a version `offset` away from the stored one, and return whether it had to work."""
    seen = {} if offset is None else {"expected_version": max(0, (version or 0) + offset)}
    fits = version is not None and seen.get("expected_version", version) == version
    try:
        found = write(seen)
    except StaleVersion:
        assert not fits
        return False
    assert fits
    assert found.version == (version or 0) + 1
    return True
