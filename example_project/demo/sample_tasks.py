"""Tasks that give the admin of `make admin` something to show. They sleep, and some of them fail."""

import time

from tenantfair import RunContext, task
from tenantfair.exceptions import RetryAfter

PROBLEMS: dict[str, Exception] = {
    "timeout": TimeoutError("the bank did not answer within 30 s"),
    "consent": PermissionError("the customer's consent has expired"),
    "refused": ConnectionRefusedError("the endpoint refused the connection"),
    "currency": KeyError("currency"),
}


def _work(seconds: float, problem: str | None) -> None:
    time.sleep(seconds)
    if problem is not None:
        raise type(PROBLEMS[problem])(*PROBLEMS[problem].args)


@task
def sync_bank(seconds: float, problem: str | None = None) -> None:
    """Stand in for fetching an account's transactions."""
    _work(seconds, problem)


@task
def call_webhook(seconds: float, problem: str | None = None) -> None:
    """Stand in for a request to a customer's server."""
    _work(seconds, problem)


@task
def render_report(seconds: float, problem: str | None = None) -> None:
    """Stand in for rendering a document."""
    _work(seconds, problem)


@task(takes_context=True)
def rebuild_ledger(context: RunContext, seconds: int) -> None:
    """Stand in for long work that stops when it is cancelled or its worker shuts down."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if context.should_yield():
            context.yield_()
        time.sleep(0.5)


@task(takes_context=True)
def pay_out(context: RunContext) -> None:
    """Wait for a signal, as a payment waits for its approval."""
    if not context.signals:
        context.wait()


@task(queue_name="slow")
def export_to_crm() -> None:
    """Stand in for a service that answers 429 to all requests of a customer."""
    raise RetryAfter("10m", hold=True)
