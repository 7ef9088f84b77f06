"""The public operations on runs.

`heartbeat`, `checkpoint`, `finish` and `settle` need a lease, and check its claim token. Any code may call
the other functions. With `using=None`, `tenantfair.databases` finds the database of the tenant or the run.
A function that takes an id finds only the runs of its `tenant_id`, or else of the current tenant, if any.

The folders follow the life of a run:

    enqueuing      creates it from a `NewRun` (`new`)
    attempts       renews its lease, and stores one of the `outcomes`
    reading        returns it with its state (`states`); `watching` waits for its end
    explanation    says why it waits
    actions        cancels, retries or removes it
    successors     starts what follows it; `batches` counts it as a member
    notifying      tells the project's receivers and logs
    upkeep         expires or prunes it
"""

from tenantfair.core.reasons import Reason
from tenantfair.runs.actions.batches import cancel_batch, retry_batch
from tenantfair.runs.actions.bulk import BulkResult, cancel_many, retry_many
from tenantfair.runs.actions.removal import RemovalResult, remove_tenant
from tenantfair.runs.actions.single import cancel, interrupt, retry, signal
from tenantfair.runs.attempts.finishing import Settlement, finish, settle
from tenantfair.runs.attempts.leases import checkpoint, heartbeat
from tenantfair.runs.batches.reading import BatchState, BatchView, batch_runs, get_batch
from tenantfair.runs.enqueuing.batches import enqueue_batch
from tenantfair.runs.enqueuing.creating import enqueue, enqueue_many
from tenantfair.runs.explanation import Explanation
from tenantfair.runs.explanation.diagnosis import explain, explain_tenant, explain_tenants
from tenantfair.runs.new import NewRun
from tenantfair.runs.outcomes import (
    MAX_SIGNALS,
    UNSET,
    Abandoned,
    Completed,
    Crashed,
    Expired,
    Failed,
    Outcome,
    Released,
    Retry,
    Snoozed,
    Waiting,
    Yielded,
)
from tenantfair.runs.reading import RunView, get
from tenantfair.runs.states import STATE_EXPRESSION, State, state_of
from tenantfair.runs.upkeep.pruning import PruneResult, prune
from tenantfair.runs.watching import Status, await_, status, wait
from tenantfair.tenants import ALL_TENANTS, TENANTLESS

__all__ = [
    "ALL_TENANTS",
    "MAX_SIGNALS",
    "STATE_EXPRESSION",
    "TENANTLESS",
    "UNSET",
    "Abandoned",
    "BatchState",
    "BatchView",
    "BulkResult",
    "Completed",
    "Crashed",
    "Expired",
    "Explanation",
    "Failed",
    "NewRun",
    "Outcome",
    "PruneResult",
    "Reason",
    "Released",
    "RemovalResult",
    "Retry",
    "RunView",
    "Settlement",
    "Snoozed",
    "State",
    "Status",
    "Waiting",
    "Yielded",
    "await_",
    "batch_runs",
    "cancel",
    "cancel_batch",
    "cancel_many",
    "checkpoint",
    "enqueue",
    "enqueue_batch",
    "enqueue_many",
    "explain",
    "explain_tenant",
    "explain_tenants",
    "finish",
    "get",
    "get_batch",
    "heartbeat",
    "interrupt",
    "prune",
    "remove_tenant",
    "retry",
    "retry_batch",
    "retry_many",
    "settle",
    "signal",
    "state_of",
    "status",
    "wait",
]
