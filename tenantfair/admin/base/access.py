"""Decides what a member of staff may see on the pages that combine several tables."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property, reduce
from operator import or_
from typing import Any, Final, TypeVar

from django.contrib import admin
from django.contrib.admin import AdminSite
from django.db import ProgrammingError, transaction
from django.db.models import Exists, Model, OuterRef, Q, QuerySet
from django.http import HttpRequest

from tenantfair import audit
from tenantfair.admin.base.databases import current_alias
from tenantfair.db import sqlstates
from tenantfair.models import Partition, Run

M = TypeVar("M", bound=Model)

# Every run matches one of these, and each is the condition of an index that begins with the tenant.
_INDEXED_BY_TENANT: Final = (
    Q(finished_at__isnull=False),
    Q(wake_at__isnull=False, tenant_admitted_at__isnull=True),
    Q(wake_at__isnull=False, tenant_admitted_at__isnull=False),
    Q(claim_token__isnull=False),
    Q(status="waiting"),
    Q(poisoned_at__isnull=False),
)


def actor_of(request: HttpRequest) -> str:
    """Return the name under which the history records the request's user."""
    # The username of a custom user model need not be a string.
    return audit.as_actor(str(request.user.get_username()))


def acting_user(request: HttpRequest) -> AbstractContextManager[None]:
    """Record the changes made inside the block as those of the request's user."""
    return audit.acting_as(actor_of(request))


@contextmanager
def unless_denied(using: str) -> Iterator[None]:
    """Skip the rest of the block if the database role lacks a right, such as one that 0.1.0 did not need."""
    try:
        with transaction.atomic(using=using):
            yield
    except ProgrammingError as error:
        if not sqlstates.is_denied(error):
            raise


class Access:
    """The runs and tenants that the site's admin classes of both models show to this request.

    A limit on tenants hides their runs. If only the runs are limited, a tenant needs a visible run.
    """

    def __init__(self, site: AdminSite, request: HttpRequest) -> None:
        self.site = site
        self.request = request
        self.using = current_alias()

    def admin_of(self, model: type[Model]) -> admin.ModelAdmin[Any] | None:
        """Return the site's admin of `model`, or None if it has none that the user may view."""
        page = self.site.get_model_admin(model) if self.site.is_registered(model) else None
        return page if page and page.has_view_or_change_permission(self.request) else None

    def may_view(self, model: type[Model]) -> bool:
        """Return whether the site has pages of `model` that the user may view."""
        return self.admin_of(model) is not None

    @cached_property
    def runs(self) -> QuerySet[Run]:
        """The visible runs; none without the permission to view runs."""
        return self.unhidden_runs if self.may_view(Run) else self.unhidden_runs.none()

    @cached_property
    def tenants(self) -> QuerySet[Partition]:
        """The visible tenants; none without the permission to view partitions."""
        return self.unhidden_tenants if self.may_view(Partition) else self.unhidden_tenants.none()

    @cached_property
    def is_limited(self) -> bool:
        """Whether `get_queryset()` hides some runs or tenants. Such staff see no figure of the domain."""
        return self._is_filtered(Run) or self._is_filtered(Partition)

    @cached_property
    def unhidden_runs(self) -> QuerySet[Run]:
        """The runs that no `get_queryset()` hides, for a page with permissions of its own."""
        runs = self._queryset(Run)
        if self._is_filtered(Partition):
            return runs.filter(scope_key__in=self._queryset(Partition).values("pk"))
        return runs

    @cached_property
    def unhidden_tenants(self) -> QuerySet[Partition]:
        """The tenants that no `get_queryset()` hides, for a page with permissions of its own."""
        tenants = self._queryset(Partition)
        if self._is_filtered(Run) and not self._is_filtered(Partition):
            runs = self._queryset(Run).filter(scope_key=OuterRef("pk"))
            return tenants.filter(reduce(or_, (Exists(runs.filter(rows)) for rows in _INDEXED_BY_TENANT)))
        return tenants

    def _is_filtered(self, model: type[Model]) -> bool:
        return bool(self._queryset(model).query.has_filters())

    def _queryset(self, model: type[M]) -> QuerySet[M]:
        if not self.site.is_registered(model):
            return model._default_manager.using(self.using)
        return self.site.get_model_admin(model).get_queryset(self.request)
