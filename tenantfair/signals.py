"""The signals of tenantfair. A receiver that fails is logged, and changes nothing."""

from django.dispatch import Signal

__all__ = ["cap_changed", "claim_observed", "runs_cancelled"]

# The sender is the engine's class. Its receivers are looked up once, because each claim sends it.
# It carries totals only, never a tenant, a run, a task path, a cursor or a token.
claim_observed = Signal(use_caching=True)
# The sender is `Policy` for the default cap, and `Partition` for an override.
cap_changed = Signal()
# The sender is `Run`.
runs_cancelled = Signal()
