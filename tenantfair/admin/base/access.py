"""Decides what a user may see on pages that combine several models, and names the user in the history."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property, reduce
from operator import or_
from typing import Any

from django.contrib import admin
from django.contrib.admin import AdminSite
from django.db import ProgrammingError, transaction
from django.db.models import Exists, Model, OuterRef, QuerySet
from django.http import HttpRequest

from tenantfair import audit
from tenantfair.admin.base.customers import hides_tenants, is_customer, selects_tenants
from tenantfair.admin.base.databases import M, current_alias
from tenantfair.db import sqlstates
from tenantfair.models import AuditEntry, Batch, Lease, Partition, Run
from tenantfair.runs.states import INDEXED_BY_TENANT


def actor_of(request: HttpRequest) -> str:
    """Return the name under which the history records the request's user."""
    # The username of a custom user model need not be a string.
    return audit.as_actor(str(request.user.get_username()))


def acting_user(request: HttpRequest) -> AbstractContextManager[None]:
    """Record the changes made inside the block as those of the request's user."""
    return audit.acting_as(actor_of(request))


@contextmanager
def unless_denied(using: str) -> Iterator[None]:
    """Skip the rest of the block if the database role lacks a privilege.

    A role that may read the runs and the tenants need not have privileges on the other tables.
    """
    try:
        with transaction.atomic(using=using):
            yield
    except ProgrammingError as error:
        if not sqlstates.is_denied(error):
            raise


def record(action: str, scope_key: str | None, **values: Any) -> None:
    """Add an entry to the history, if the database role may. `before` and `after` must hold no payload."""
    with unless_denied(current_alias()):
        audit.record(action, using=current_alias(), scope_key=scope_key, **values)


class Access:
    """The runs and tenants that the site's admin classes of those two models show to one request.

    Hiding a tenant also hides its runs. If only runs are hidden, a tenant is visible if one of its runs is.
    """

    def __init__(self, site: AdminSite, request: HttpRequest) -> None:
        self.site = site
        self.request = request
        self.using = current_alias()

    def admin_of(self, model: type[Model]) -> admin.ModelAdmin[Any] | None:
        """Return the site's admin of `model`, or None if it has none that the user may view."""
        page = self.site.get_model_admin(model) if self.site.is_registered(model) else None
        is_viewable = page and self.is_open(page) and page.has_view_or_change_permission(self.request)
        return page if is_viewable else None

    def is_open(self, page: admin.ModelAdmin[Any]) -> bool:
        """Return whether the user's permissions count on a page. A customer's count only if it is limited."""
        if not is_customer(self.request):
            return True
        known: dict[object, bool] = vars(self.request).setdefault("_tenantfair_open_pages", {})
        if page not in known:
            known[page] = True  # for a `get_queryset()` that asks for a permission
            try:
                is_open = self._is_limited_to_tenants(page)
            finally:
                del known[page]
            known[page] = is_open
        return known[page]

    def _is_limited_to_tenants(self, page: admin.ModelAdmin[Any]) -> bool:
        # Batches, leases and the history take the limit of runs and tenants, if there is one.
        may_have_own = issubclass(page.model, Batch | AuditEntry | Lease) and not self.is_limited
        if may_have_own or not getattr(page, "obeys_limits", False):
            return selects_tenants(page.get_queryset(self.request))
        return selects_tenants(self._queryset(Run)) or selects_tenants(self._queryset(Partition))

    @property
    def hides_tenants(self) -> bool:
        """Whether the runs or the tenants are limited by their owner, and not only by their state or task."""
        return hides_tenants(self._queryset(Run)) or hides_tenants(self._queryset(Partition))

    def may_view(self, model: type[Model]) -> bool:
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
        """Whether `get_queryset()` hides some runs or tenants. Such users see no domain-wide figures."""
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
        return self._queryset(Partition) if self._is_filtered(Partition) else self.tenants_of_unhidden_runs

    @cached_property
    def tenants_of_unhidden_runs(self) -> QuerySet[Partition]:
        """The unhidden tenants, without those whose runs are all hidden."""
        tenants = self._queryset(Partition)
        if self._is_filtered(Run):
            runs = self._queryset(Run).filter(scope_key=OuterRef("pk"))
            return tenants.filter(reduce(or_, (Exists(runs.filter(index)) for index in INDEXED_BY_TENANT)))
        return tenants

    def _is_filtered(self, model: type[Model]) -> bool:
        return bool(self._queryset(model).query.has_filters())

    def _queryset(self, model: type[M]) -> QuerySet[M]:
        if not self.site.is_registered(model):
            return model._default_manager.using(self.using)
        return self.site.get_model_admin(model).get_queryset(self.request)
