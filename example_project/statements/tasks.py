"""The work that is done in the background: the parts of a statement, and the ways in which it ends."""

from functools import lru_cache
from uuid import UUID

from django.core.mail import send_mail
from django.utils import timezone

from example_project.statements.csvfile import BadStatement, read_statement
from example_project.statements.models import Import, Transaction
from tenantfair import RunContext, runs, task
from tenantfair.exceptions import DoNotRetry

LINES_PER_PART = 500
# Every part needs the whole file, which decides the formats of its cells. A worker parses it only once.
_read_statement = lru_cache(maxsize=4)(read_statement)


@task(takes_context=True)
def note_end(context: RunContext, import_id: int, start: int = 0) -> None:
    """Note that a booking has stopped, if nothing follows that would conclude it."""
    if context.ended.state in {"cancelled", "poisoned"}:
        run = runs.get(context.ended.run_id)
        assert run.batch_id is not None, "every task of a booking runs in its batch"
        # After the cancel of one part the others go on, and `refuse_import` follows the last.
        if run.task_path == refuse_import.module_path or runs.get_batch(run.batch_id).state == "cancelled":
            stop(import_id, run.batch_id, context.ended.state)


def stop(import_id: int, work_id: UUID, state: str) -> None:
    """End a booking that has no outcome yet, and tell the customer. Further calls do nothing."""
    # The file may have been sent again since, and then has another batch.
    own = Import.objects.filter(pk=import_id, work_id=work_id, booked_at=None, stopped_as="")
    if own.update(stopped_as=state):
        _tell(Import.objects.select_related("customer").get(pk=import_id))


@task(timeout=60, on_end=note_end)
def book_part(import_id: int, start: int) -> None:
    """Book the lines from `start` on. Each part checks the whole file, so a bad line books nothing.

    A run whose worker died starts again, so a line that is booked already is skipped.
    """
    try:
        lines = _read_statement(Import.objects.get(pk=import_id).content)
    except BadStatement as error:
        Import.objects.filter(pk=import_id).update(problem=str(error)[:200])
        raise DoNotRetry("the statement is refused") from error
    Transaction.objects.bulk_create(
        (
            Transaction(
                statement_id=import_id,
                position=position,
                booked_on=line.booked_on,
                text=line.text,
                amount=line.amount,
            )
            for position, line in enumerate(lines[start : start + LINES_PER_PART], start)
        ),
        ignore_conflicts=True,
    )


@task(on_end=note_end)
def close_import(import_id: int) -> None:
    """Count the transactions and tell the customer. It runs after the last part, if all have completed."""
    statement = Import.objects.select_related("customer").get(pk=import_id)
    statement.transaction_count = Transaction.objects.filter(statement=statement).count()
    statement.problem = ""
    _conclude(statement)


@task(on_end=note_end)
def refuse_import(import_id: int) -> None:
    """Tell the customer what is wrong. It runs after the last part, if one has failed permanently."""
    statement = Import.objects.select_related("customer").get(pk=import_id)
    statement.problem = statement.problem or "a part could not be booked"
    _conclude(statement)


def _conclude(statement: Import) -> None:
    statement.booked_at = timezone.now()
    statement.save(update_fields=["booked_at", "transaction_count", "problem"])
    _tell(statement)


def _tell(statement: Import) -> None:
    send_mail(
        f"Your statement {statement.file_name}",
        f"{statement.file_name}: {statement.outcome}.",
        "statements@example.com",
        [statement.customer.email],
    )
