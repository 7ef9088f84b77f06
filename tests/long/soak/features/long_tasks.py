"""Tasks save checkpoints, yield, snooze and wait for signals."""

import time
import uuid
from contextlib import suppress
from datetime import timedelta

from tenantfair import runs
from tenantfair.compat import task
from tenantfair.exceptions import RunNotActive, RunNotFound
from tests.long.soak import record
from tests.long.soak.history import grouped
from tests.long.soak.tenants import QUIET

SNOOZE = 0.5


@task(takes_context=True)
def export(context, pages):
    first = context.state or 0
    with record.execution(context, page=first):
        for page in range(first + 1, pages + 1):
            time.sleep(0.2)
            context.checkpoint(page)
            record.write("checkpoint", run=str(context.run_id), page=page)
            if page == 3 or context.should_yield():
                context.yield_()


@task(takes_context=True)
def snoozer(context):
    with record.execution(context, has_slept=bool(context.state)):
        if not context.state:
            context.snooze(delay=timedelta(seconds=SNOOZE), state=True)


# Urgent, so that it often waits before its signal is sent.
@task(takes_context=True, priority=50)
def waiter(context):
    signals = context.signals
    with record.execution(context, signals=signals):
        if not signals:
            context.wait()


def act_enqueue(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=1.5):
        soak.enqueue(export, tenant, rng.randint(2, 8))
        soak.enqueue(snoozer, tenant)


def act_signal(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=0.5):
        run, delay = uuid.uuid4(), rng.uniform(0, 2)
        # Also if the enqueue was not acknowledged, or a run might wait for ever.
        soak.enqueue(waiter, tenant, run_id=run)
        time.sleep(delay)
        # A repeated call finds the run finished if the first one got through.
        with suppress(RunNotActive, RunNotFound):
            soak.persist(runs.signal, run, str(run))


def rule_a_checkpoint_is_kept(history):
    saved = grouped(history.lines("checkpoint"), lambda line: line.run)
    for one in history.of(export):
        page = max((line.page for line in saved[one.run] if line.at < one.claimed), default=0)
        if one.facts["page"] < page:
            yield f"{one} begins at page {one.facts['page']}, but {page} was saved"


def rule_a_snooze_lasts(history):
    for one in history.of(snoozer):
        if one.facts["has_slept"] and not any(
            other.outcome == "snoozed" and other.ended + SNOOZE <= one.started
            for other in history.runs[one.run]
        ):
            yield f"{one} woke early"


def rule_a_signal_reaches_its_own_run(history):
    for one in history.of(waiter):
        if set(one.facts["signals"]) - {one.run}:
            yield f"{one} got {one.facts['signals']}"
