"""`manage.py tenantfair_cancel`: cancel all runs that match some filters."""

from __future__ import annotations

from tenantfair import runs
from tenantfair.management.bulk import BulkCommand
from tenantfair.runs.states import CANCEL


class Command(BulkCommand):
    help = (
        "Cancel the unfinished runs that match all the given filters, in committed batches."
        " The runs of on_end tasks are spared, unless --task names them."
        " At least one filter is required. Exit codes: 0, 1 if runs stayed locked or it was not confirmed,"
        " 2 for wrong usage, 78 for settings or a schema that do not fit, 130 if it was interrupted."
    )
    transition = CANCEL
    past_tense = "cancelled"
    operation = staticmethod(runs.cancel_many)
