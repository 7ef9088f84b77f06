"""Taking statements in: the file and the batch that will book it are stored together or not at all."""

from collections.abc import Collection
from datetime import date
from decimal import Decimal
from hashlib import sha256

from django.db import transaction
from django.db.models import Q

from example_project.statements.csvfile import BadStatement, read_statement
from example_project.statements.models import Customer, Import
from example_project.statements.tasks import LINES_PER_PART, book_part, close_import, refuse_import
from tenantfair import runs
from tenantfair.exceptions import RunNotFound
from tenantfair.runs import NewRun


@transaction.atomic
def submit(customer: Customer, file_name: str, content: str, readings: Collection[str] = ()) -> Import:
    """Store one uploaded file and enqueue its booking. The same rows again only book what is missing.

    `readings` are the file's texts in other encodings, because it may have been sent in a wrong one before.
    """
    rows = _rows(content)
    digest = sha256(repr([row[:2] for row in rows]).encode()).hexdigest() if rows else ""
    # Without the lock, the two requests of a double click would both find nothing.
    Customer.objects.select_for_update(no_key=True).get(pk=customer.pk)
    similar = Import.objects.filter(Q(content=content) | Q(digest=digest) & ~Q(digest=""), customer=customer)
    same = (each for each in similar if each.content in readings or _rows(each.content) == rows)
    statement = next(same, None) or Import.objects.create(
        customer=customer, file_name=file_name, content=content, digest=digest
    )
    book(statement)
    return statement


def _rows(content: str) -> list[tuple[date, Decimal, str]]:
    """Return what a file books, however it was saved. A bad file books nothing."""
    try:
        lines = read_statement(content)
    except BadStatement:
        return []
    return sorted(
        (line.booked_on, (line.amount + 0).normalize(), " ".join(line.text.split())) for line in lines
    )


@transaction.atomic
def book(statement: Import) -> None:
    """Enqueue the parts of a statement and their end, unless it is booked or being booked.

    The parts run in parallel under the customer's cap.
    """
    statement.refresh_from_db(from_queryset=Import.objects.select_for_update(no_key=True))
    if statement.is_booked:
        return
    if (status := status_of(statement)) and not status.has_ended:
        if runs.explain(status.id, tenant_id=statement.customer.slug).reason != "poisoned":
            return
        # A poisoned part keeps its batch open.
        runs.cancel_batch(status.id, tenant_id=statement.customer.slug)
    starts = range(0, len(statement.content.splitlines()) or 1, LINES_PER_PART)
    # The whole batch belongs to the tenant of its first run.
    part = book_part.using(tenant=statement.customer.slug)
    statement.work_id = runs.enqueue_batch(
        [NewRun.of(part, statement.pk, start) for start in starts],
        then=[NewRun.of(close_import, statement.pk)],
        on_failure=NewRun.of(refuse_import, statement.pk),
    )
    statement.booked_at, statement.problem, statement.stopped_as = None, "", ""
    statement.save(update_fields=["work_id", "booked_at", "problem", "stopped_as"])


def status_of(statement: Import) -> runs.Status | None:
    """Return how far the booking is; None if it was never enqueued, or has been pruned."""
    if statement.work_id is None:
        return None
    try:
        return runs.status(statement.work_id, tenant_id=statement.customer.slug)
    except RunNotFound:
        return None
