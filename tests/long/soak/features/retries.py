"""Tasks fail and are retried after their back-off."""

from tenantfair.backend import task_options
from tenantfair.compat import task
from tests.long.soak import record
from tests.long.soak.tenants import QUIET

BACKOFF = 0.3
LIMIT = 2


@task_options(retry_limit=LIMIT, retry_on=ConnectionError, retry_backoff=lambda failures: BACKOFF)
@task(takes_context=True)
def flaky(context, times):
    failures = len(context.task_result.errors)
    with record.execution(context, failures=failures):
        if failures < times:
            raise ConnectionError


def act_enqueue(soak, rng):
    for tenant in soak.rounds(rng, QUIET, pause=1.5):
        times = rng.randint(1, LIMIT + 1)
        soak.enqueue(flaky, tenant, times, ends=("failed", "ConnectionError") if times > LIMIT else None)


def rule_a_retry_follows_a_failure_and_its_backoff(history):
    for one in history.of(flaky):
        failures = one.facts["failures"]
        if failures > LIMIT:
            yield f"{one} is past its retry limit"
        elif failures and not any(
            other.facts["failures"] == failures - 1
            and other.outcome == "raised"
            and other.ended + BACKOFF <= one.started
            for other in history.runs[one.run]
        ):
            yield f"{one} is early, or retries nothing"
