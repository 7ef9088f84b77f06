"""Claims runs. `claim_due()` is the entry point for both engines."""

from tenantfair.claim.claiming import claim_due
from tenantfair.claim.engines import Engine, Legacy, TenantFair
from tenantfair.claim.parking import due_work_exists, next_claim_in, sweep
from tenantfair.claim.records import Call, ClaimBatch, Lease, Poisoned

__all__ = [
    "Call",
    "ClaimBatch",
    "Engine",
    "Lease",
    "Legacy",
    "Poisoned",
    "TenantFair",
    "claim_due",
    "due_work_exists",
    "next_claim_in",
    "sweep",
]
