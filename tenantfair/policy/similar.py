"""Detects mistyped tenant ids, and suggests the known tenants that resemble them."""

from __future__ import annotations

import difflib
import unicodedata
from typing import Final

from django.db.models import F, OuterRef, Q, QuerySet, Subquery
from django.db.models.lookups import GreaterThan, IsNull

from tenantfair import databases
from tenantfair.core.display import is_visible
from tenantfair.models import Partition, Run, Schedule
from tenantfair.policy import placement
from tenantfair.tenants import validate_scope, validate_tenant

# How many scope keys are read on each side of each spelling. Smaller domains are searched whole.
NEIGHBOURS: Final = 500
_LEAST_SIMILARITY: Final = 0.75


def is_known(tenant_id: str | None, *, using: str | None = None) -> bool:
    """Return whether a committed run has named this scope, or it has members; options do not make it known.

    A scope with an override is forgotten if all its runs were pruned and none of them had ever started.
    """
    scope_key = validate_scope(tenant_id)
    return _known(placement.locate(scope_key, using)).filter(scope_key=scope_key).exists()


def similar_tenants(tenant_id: str, *, limit: int = 3, using: str | None = None) -> list[str]:
    """Return up to `limit` known tenants that `tenant_id` may have been meant for, the closest first.

    Finds differences in case, accents and invisible characters, and typing errors. It reads only the keys
    that sort near a few spellings of the id, so among thousands of tenants it may miss a match.
    """
    typed = validate_tenant(tenant_id)
    wanted = _fold(typed)
    alias = databases.for_tenant(typed, using)
    keys = Partition.objects.using(alias).values_list("scope_key", flat=True)
    nearby: set[str] = set()
    for spelling in {typed, wanted, wanted.upper(), wanted.title()}:
        nearby.update(keys.filter(scope_key__gte=spelling).order_by("scope_key")[:NEIGHBOURS])
        nearby.update(keys.filter(scope_key__lt=spelling).order_by("-scope_key")[:NEIGHBOURS])
    matcher = difflib.SequenceMatcher(b=wanted, autojunk=False)
    scores: dict[str, float] = {}
    for key in nearby - {typed, ""}:
        matcher.set_seq1(_fold(key))
        if matcher.quick_ratio() >= _LEAST_SIMILARITY and (score := matcher.ratio()) >= _LEAST_SIMILARITY:
            scores[key] = score
    known = _known(alias).filter(scope_key__in=scores).values_list("scope_key", flat=True)
    return sorted(known, key=lambda key: (-scores[key], key))[:limit]


def _known(alias: str) -> QuerySet[Partition]:
    # EXISTS may be planned as a scan of all runs. Only the history index has this range in this order.
    key = OuterRef("scope_key")
    finished = Run.objects.filter(scope_key__gte=key, scope_key__lte=key, finished_at__isnull=False)
    first_finished = Subquery(finished.order_by("scope_key", "id").values("id")[:1])
    # A join may be planned as a scan of all tenants.
    unfinished = Subquery(Schedule.objects.filter(pk=key).values("unfinished_count"))
    # A partition that was never edited (version 0) can only have been created by a run.
    return Partition.objects.using(alias).filter(
        Q(partition_version=0)
        | Q(group_key=F("scope_key"))
        | Q(admission_epoch__gt=0)
        | GreaterThan(unfinished, 0)
        | IsNull(first_finished, False)
    )


def _fold(text: str) -> str:
    """Return `text` without case, accents and invisible characters."""
    decomposed = unicodedata.normalize("NFKD", text).casefold()
    return "".join(char for char in decomposed if is_visible(char) and not unicodedata.combining(char))
