"""Opens and closes the two gates of `leases.reap()`."""

from __future__ import annotations

from django.db.models import Case, F, When

from tenantfair.exceptions import InvalidOption
from tenantfair.policy.caps import restore_row, write_each, write_policy
from tenantfair.policy.records import DefaultPolicy


def put_reaper(
    *,
    enabled: bool | None = None,
    dry_run_only: bool | None = None,
    expected_version: int | None = None,
    using: str | None = None,
) -> DefaultPolicy:
    """Set the gates that are given, and return the policy.

    `leases.reap()` works only while `enabled` is true and `dry_run_only` is false. Both gates start closed.
    Raises `InvalidOption` unless at least one is given and each is a boolean, `InvalidVersion`, and
    `StaleVersion`.
    """
    given = {"enabled": enabled, "dry_run_only": dry_run_only}
    gates = {name: value for name, value in given.items() if value is not None}
    if not gates:
        raise InvalidOption("enabled", "give enabled, dry_run_only or both")
    for name, value in gates.items():
        if not isinstance(value, bool):
            raise InvalidOption(name, f"{name} is True or False, not {value!r:.80}")
    columns = {f"reaper_{name}": value for name, value in gates.items()}
    # A policy without a default cap keeps version 0, and a legacy domain may never get one.
    version = Case(When(initialized_at=None, then=F("policy_version")), default=F("policy_version") + 1)

    def write(alias: str, expected: int | None) -> DefaultPolicy:
        restore_row(alias)
        return write_policy(alias, expected, policy_version=version, **columns)

    return write_each(write, expected_version, using)
