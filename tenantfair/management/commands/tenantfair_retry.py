"""`manage.py tenantfair_retry`: retry all runs that match some filters."""

from __future__ import annotations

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
    operation = staticmethod(runs.retry_many)
