"""`manage.py tenantfair_retry`: retry all runs that match some filters."""

from __future__ import annotations

from typing import Any

from tenantfair import runs
from tenantfair.management.bulk import BulkCommand
from tenantfair.runs.states import RETRY


class Command(BulkCommand):
    help = (
        "Retry the failed and poisoned runs that match all the given filters, in committed batches."
        " `--state retrying` restarts runs that await a retry, with all their attempts."
        " At least one filter is required. Exit codes: 0, 1 if runs stayed locked or it was not confirmed,"
        " 2 for wrong usage, 78 for settings or a schema that do not fit, 130 if it was interrupted."
    )
    transition = RETRY
    past_tense = "retried"

    def act(self, **arguments: Any) -> runs.BulkResult:
        return runs.retry_many(**{"tenant_id": runs.ALL_TENANTS, **arguments})
