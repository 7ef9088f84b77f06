"""The signals of tenantfair. A receiver that fails is logged, and changes nothing.

Each has the argument `using`, which is the alias of the database.

`runs_cancelled` is sent by `Run`, after the commit of a cancel or an expiry.

- `run_ids`: up to 1,000 runs of one tenant.
- `expired`: whether they have expired.

`cap_changed` is sent after the commit of a changed cap, by `Policy` for the default and by `Partition` for an
override.

- `scope_key`: the tenant, `""` for the runs without a tenant, or None for the default.
- `cap`: the new cap, or None if the override was reset.
- `version`: the version that the change has produced.

`claim_observed` is sent by the engine's class after each claim. It carries totals only, and never a tenant, a
run, a task path, a cursor or a token.

- `engine`: `tenant_fair` or `legacy`.
- `result`: `ok`, the reason of a `ClaimUnavailable`, or `error`.
- `phase`: `policy_cursor` if another claim held the policy's lock, or else None.
- `demand`: how many runs were asked for.
- `duration`: the seconds until the answer.
- `inspections`: how many positions of the ring were visited.
- `outcomes`: the grants and the poisoned runs, counted by kind.
- `denials`: the visits without a grant, counted by reason.
- `claim_attempts`: the sum of the leases' attempt numbers.
"""

from django.dispatch import Signal

__all__ = ["cap_changed", "claim_observed", "runs_cancelled"]

# Its receivers are looked up once, because each claim sends it.
claim_observed = Signal(use_caching=True)
cap_changed = Signal()
runs_cancelled = Signal()
