"""Checks the grants of one statement against caps, rates, pauses and epochs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence, Set

from tenantfair.certify.domain import Domain
from tenantfair.certify.record import Claim, Grant, Options
from tenantfair.certify.verdict import Peak, Rule, Verdict


def check_limits(
    grants: Sequence[Grant],
    claim: Claim,
    before: Mapping[str, Options],
    edited: Set[str],
    domain: Domain,
    verdict: Verdict,
) -> None:
    """Note every limit that the grants broke.

    The domain is as the grants left it, and `before` has the earlier options of their tenants and parents.
    The tenants in `edited` may have joined their group after the claim counted its runs.
    """
    own: Counter[str] = Counter()
    shared: Counter[str] = Counter()
    for scope, queue, runs, admitted in grants:
        tenant = domain[scope]
        own[scope] += admitted
        if tenant.options.group is not None:
            shared[tenant.place] += admitted
        if not claim.serves(queue):
            verdict.broken(Rule.WALK, f"{runs} runs of a queue that was not asked for", scope)
        if domain.is_paused(tenant, queue):
            verdict.broken(Rule.PAUSE, f"{runs} runs", scope)
        if admitted and (cap := domain.policy.queue_caps.get(queue)):
            _check_cap(tenant.admitted(queue), cap, " in one queue", scope, verdict)

    for scope, admitted in own.items():
        tenant = domain[scope]
        if (epochs := tenant.options.epoch - before[scope].epoch) != 1:
            verdict.broken(Rule.EPOCH, f"a grant moved it by {epochs}", scope)
        if admitted:
            peak = Peak(tenant.admitted(), domain.cap(tenant))
            verdict.peaks[scope] = max(verdict.peaks.get(scope, peak), peak, key=lambda p: p.admitted - p.cap)
            _check_cap(peak.admitted, peak.cap, "", scope, verdict)

    for parent, admitted in shared.items():
        if admitted and (cap := domain[parent].options.cap):
            members = domain.members(parent)
            counted = (m for m in members if m.options.scope in own or m.options.scope not in edited)
            _check_cap(sum(member.admitted() for member in counted), cap, " in the group", parent, verdict)

    # A parent's own rate holds for its whole group, and the default rate only for its own runs.
    spent = dict(own) | {parent: n for parent, n in shared.items() if domain[parent].options.micros}
    for scope, admitted in spent.items():
        tenant = domain[scope]
        if admitted and (micros := domain.micros(tenant)):
            burst = tenant.options.burst or domain.policy.burst or 1
            empty_at = max(before[scope].bucket, claim.now - burst * micros)
            if (tokens := (claim.now - empty_at) // micros) < admitted:
                verdict.broken(Rule.RATE, f"{admitted} admitted with {max(tokens, 0)} tokens", scope)
            elif tenant.options.bucket != empty_at + admitted * micros:
                verdict.broken(Rule.RATE, f"the bucket was not charged for {admitted} admitted", scope)


def _check_cap(admitted: int, cap: int, where: str, scope: str, verdict: Verdict) -> None:
    if admitted > cap:
        verdict.broken(Rule.CAP, f"{admitted} admitted{where}, the cap is {cap}", scope)
