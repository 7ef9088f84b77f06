"""Decides what a member of staff may see on the pages that combine several tables."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property
from typing import TypeVar

from django.contrib.admin import AdminSite
from django.db import ProgrammingError, transaction
from django.db.models import Model, QuerySet
from django.http import HttpRequest
from psycopg.errors import InsufficientPrivilege

from tenantfair import audit
from tenantfair.conf import get_settings
from tenantfair.models import Partition, Run

M = TypeVar("M", bound=Model)


def database_of(request: HttpRequest) -> str:
    """Return the alias of the database that this request is about."""
    return get_settings().database


def acting_user(request: HttpRequest) -> AbstractContextManager[None]:
    """Record the changes made inside the block as those of the request's user."""
    return audit.acting_as(audit.as_actor(request.user.get_username()))


@contextmanager
def unless_denied(using: str) -> Iterator[None]:
    """Skip the rest of the block if the database role lacks a right, such as one that 0.1.0 did not need."""
    try:
        with transaction.atomic(using=using):
            yield
    except ProgrammingError as error:
        if not isinstance(error.__cause__, InsufficientPrivilege):
            raise


class Access:
    """The runs and tenants that the site's own admin classes show to this request."""

    def __init__(self, site: AdminSite, request: HttpRequest) -> None:
        self.site = site
        self.request = request
        self.using = database_of(request)

    @cached_property
    def runs(self) -> QuerySet[Run]:
        """The visible runs; none without the permission to view runs."""
        return self._permitted(Run)

    @cached_property
    def tenants(self) -> QuerySet[Partition]:
        """The visible tenants; none without the permission to view partitions."""
        return self._permitted(Partition)

    @cached_property
    def is_limited(self) -> bool:
        """Whether `get_queryset()` hides some runs or tenants. Such staff see no figure of the domain."""
        return any(self._queryset(model).query.has_filters() for model in (Run, Partition))

    def own(self, runs: QuerySet[M]) -> QuerySet[M]:
        """Return those of `runs` that no `get_queryset()` hides, for a page with permissions of its own."""
        if not self.is_limited:
            return runs
        return runs.filter(
            pk__in=self._queryset(Run).values("pk"), scope_key__in=self._queryset(Partition).values("pk")
        )

    def _queryset(self, model: type[M]) -> QuerySet[M]:
        if not self.site.is_registered(model):
            return model._default_manager.using(self.using)
        return self.site.get_model_admin(model).get_queryset(self.request)

    def _permitted(self, model: type[M]) -> QuerySet[M]:
        page = self.site.get_model_admin(model) if self.site.is_registered(model) else None
        if page is None or not page.has_view_or_change_permission(self.request):
            return model._default_manager.using(self.using).none()
        return page.get_queryset(self.request)
