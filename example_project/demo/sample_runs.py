"""Runs in every state, as a service has them on a bad day. The same call gives the same runs."""

import random
import traceback
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

from django.utils import timezone

from example_project.demo import sample_activity
from example_project.demo.sample_tasks import call_webhook, pay_out, rebuild_ledger, render_report, sync_bank
from example_project.statements.models import Customer
from tenantfair import runs
from tenantfair.models import Run

FLOODING = "acme"
TENANTS = [
    f"{place}-{trade}"
    for place in ("alder", "birch", "cedar", "hazel", "larch", "maple")
    for trade in ("bakery", "clinic", "freight", "studio", "tools")
]
# The task, its problem, how many runs failed of it, and within how many hours.
FAILURES = [
    (sync_bank, "timeout", 96, 0.4),
    (call_webhook, "refused", 41, 20),
    (sync_bank, "consent", 22, 20),
    (render_report, "currency", 11, 6),
]
COMPLETED = 1_000
SCHEDULED = 60
WAITING = 3


def create(flood: int) -> None:
    """Store the runs of the past day, then enqueue `flood` runs of one tenant and a few of the others."""
    _customers()
    chance = random.Random(0)
    past = Run.objects.bulk_create(sorted(_past(chance), key=lambda run: run.enqueued_at))
    sample_activity.record(run for run in past if run.status != "completed")
    runs.enqueue_many(
        [
            runs.NewRun(task=rebuild_ledger, args=[1_800], tenant_id=TENANTS[0]),
            *(runs.NewRun(task=pay_out, tenant_id=tenant) for tenant in TENANTS[:WAITING]),
            *(
                runs.NewRun(
                    task=render_report,
                    args=[1],
                    tenant_id=chance.choice(TENANTS),
                    run_after=timedelta(hours=1 + n / 4),
                )
                for n in range(SCHEDULED)
            ),
            *(runs.NewRun(task=render_report, args=[3], tenant_id=FLOODING) for _ in range(flood)),
        ]
    )
    _batches()
    sample_activity.record_backlog()


def _customers() -> None:
    names = {FLOODING: "Acme Trading"} | {slug: slug.replace("-", " ").title() for slug in TENANTS}
    Customer.objects.bulk_create(
        (Customer(slug=slug, name=name, email=f"{slug}@example.com") for slug, name in names.items()),
        ignore_conflicts=True,
    )


def _batches() -> None:
    """Enqueue a batch that completes, and one that a member keeps open."""
    for tenant, last in ((TENANTS[-1], []), (TENANTS[-2], [runs.NewRun(task=pay_out)])):
        runs.enqueue_batch(
            [runs.NewRun(task=sync_bank, args=[0])] * 3 + last,
            then=[runs.NewRun(task=render_report, args=[0])],
            tenant_id=tenant,
        )


def _past(chance: random.Random) -> Iterator[Run]:
    """Yield finished runs and a poisoned one. A real project never writes rows of `Run` itself."""
    for _ in range(COMPLETED):
        yield _ended(chance, chance.choice([sync_bank, call_webhook, render_report]), 20, status="completed")
    for task, problem, number, hours in FAILURES:
        errors = [_error_of(task, problem)]
        for _ in range(number):
            yield _ended(chance, task, hours, status="failed", errors=errors, failures=1, retry_limit=0)
    poisoned = _ended(chance, render_report, 2, claim_attempts=5, poison_reason="max_claim_attempts_exceeded")
    poisoned.poisoned_at, poisoned.finished_at = poisoned.finished_at, None
    yield poisoned


def _ended(chance: random.Random, task: Any, hours: float, **columns: Any) -> Run:
    finished = timezone.now() - timedelta(hours=chance.uniform(0, hours))
    started = finished - timedelta(seconds=chance.uniform(0.2, 4))
    return Run(
        tenant_id=chance.choice([FLOODING] * 6 + TENANTS),
        task_path=task.module_path,
        args=[1],
        enqueued_at=started - timedelta(seconds=chance.expovariate(1)),
        started_at=started,
        last_attempted_at=started,
        updated_at=finished,
        finished_at=finished,
        **columns,
    )


def _error_of(task: Any, problem: str) -> dict[str, str]:
    try:
        task.call(0, problem)
    except Exception as error:
        path = f"{type(error).__module__}.{type(error).__qualname__}"
        return {"exception_class_path": path, "traceback": traceback.format_exc()}
    raise ValueError(f"{problem} raises nothing")
