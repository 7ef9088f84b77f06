"""Taking statements in: the file and the batch that will book it are stored together or not at all."""

from django.db import transaction

from example_project.statements.models import Customer, Import
from example_project.statements.tasks import LINES_PER_PART, book_part, close_import, refuse_import
from tenantfair import runs
from tenantfair.exceptions import RunNotFound
from tenantfair.runs import NewRun


@transaction.atomic
def submit(customer: Customer, file_name: str, content: str) -> Import:
    """Store one uploaded file and enqueue its booking."""
    statement = Import.objects.create(customer=customer, file_name=file_name, content=content)
    book(statement)
    return statement


@transaction.atomic
def book(statement: Import) -> None:
    """Enqueue the parts of a statement, which run in parallel under the customer's cap, and their end."""
    starts = range(0, len(statement.content.splitlines()) or 1, LINES_PER_PART)
    # The whole batch belongs to the tenant of its first run.
    part = book_part.using(tenant=statement.customer.slug)
    statement.work_id = runs.enqueue_batch(
        [NewRun.of(part, statement.pk, start) for start in starts],
        then=[NewRun.of(close_import, statement.pk)],
        on_failure=NewRun.of(refuse_import, statement.pk),
    )
    statement.stopped_as = ""
    statement.save(update_fields=["work_id", "stopped_as"])


def status_of(statement: Import) -> runs.Status | None:
    """Return how far the booking is; None if it was never enqueued, or has been pruned."""
    if statement.work_id is None:
        return None
    try:
        return runs.status(statement.work_id, tenant_id=statement.customer.slug)
    except RunNotFound:
        return None
