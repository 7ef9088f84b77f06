"""Keeps a run that has begun from being given back where leases are recovered manually."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from uuid import UUID

from tenantfair.models import Policy, Run
from tenantfair.runs.log_facts import about
from tenantfair.runs.outcomes import Outcome, Released
from tenantfair.telemetry.logs import log_safely

logger = logging.getLogger("tenantfair.runs")


def withheld(outcomes: Iterable[Outcome], alias: str) -> frozenset[UUID]:
    """Return the runs whose release must not be stored. Their leases expire, and a person then reaps them."""
    begun = {
        each.lease.claim_token: each.lease
        for each in outcomes
        if isinstance(each, Released) and (each.started or each.interrupted)
    }
    if not begun or not Policy.objects.using(alias).filter(lease_recovery="manual").exists():
        return frozenset()
    held = Run.objects.using(alias).filter(
        run_id__in=[lease.run_id for lease in begun.values()], claim_token__in=begun
    )
    leases = [begun[token] for token in held.values_list("claim_token", flat=True) if token is not None]
    for lease in leases:
        log_safely(
            logger,
            logging.WARNING,
            "Run %s has begun and is not given back, because LEASE_RECOVERY is manual; its lease will expire",
            lease.run_id,
            extra=about("release_withheld", lease),
        )
    return frozenset(lease.run_id for lease in leases)
