"""Waits until a claim that committed without waiting is on disk (decision 0010)."""

from __future__ import annotations

from dataclasses import replace

from django.db.backends.base.base import BaseDatabaseWrapper

from tenantfair.claim.base import ClaimBatch
from tenantfair.db import prepared
from tenantfair.sql import load


def confirmed(connection: BaseDatabaseWrapper, batch: ClaimBatch) -> ClaimBatch:
    """Return the batch once its claim is durable, and without its leases if the database no longer has them.

    Behind a pooler, the connection can outlive a crash of the server that lost the claim.
    """
    if not batch.leases:
        return batch
    _, found = prepared.fetch(
        connection,
        load("confirm_claim"),
        {
            "run_ids": prepared.uuid_array([lease.run_id for lease in batch.leases]),
            "tokens": prepared.uuid_array([lease.claim_token for lease in batch.leases]),
        },
    )
    return batch if found else replace(batch, leases=[])
