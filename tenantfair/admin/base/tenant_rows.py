"""Reads the rows of `TENANT_MODEL` that one user may view, by tenant id or by a search.

The model belongs to the project, so any of its code may fail. A tenant then has no name, and the page works.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from typing import Any, Final, NamedTuple

from django.contrib import admin
from django.contrib.admin import AdminSite
from django.contrib.admin.utils import quote
from django.db import connections, transaction
from django.db.models import F, IntegerField, Model, QuerySet
from django.http import HttpRequest
from django.urls import NoReverseMatch, reverse

from tenantfair.core import display
from tenantfair.db import Database
from tenantfair.tenants import validate_tenant

LONGEST_NAME: Final = 60
MOST_MATCHES: Final = 1_000
# A migration may lock the table, and that is when the dashboard is needed.
WAIT_MILLISECONDS: Final = 2_000

_logger: Final = logging.getLogger(__name__)


class Name(NamedTuple):
    """A row's `str()` as plain, printable text, and the URL of its page if the site has one."""

    text: str
    url: str


class TenantRows:
    """The rows that the site's admin class of `model` shows to one request. `field` holds the tenant id."""

    def __init__(self, model: type[Model], field: Any, site: AdminSite, request: HttpRequest) -> None:
        self.field, self.site, self.request = field, site, request
        self.is_registered = site.is_registered(model)
        # Django's plain class gives a model without pages its default manager and its usual permissions.
        self.page: admin.ModelAdmin[Any] = (
            site.get_model_admin(model) if self.is_registered else admin.ModelAdmin(model, site)
        )

    @cached_property
    def is_searchable(self) -> bool:
        return bool(self.page.get_search_fields(self.request))

    def with_ids(self, scope_keys: Iterable[str]) -> dict[str, Name | None]:
        """Return the names of the rows that have these tenant ids."""

        def select(rows: QuerySet[Any]) -> QuerySet[Any]:
            values = list(self._values(scope_keys, rows.db))
            return rows.filter(**{f"{self.field.attname}__in": values}).order_by()

        return self._read(select)

    def matching(self, term: str) -> dict[str, Name | None]:
        """Return the first rows that the model's search finds: one more than `MOST_MATCHES` at most."""

        def select(rows: QuerySet[Any]) -> QuerySet[Any]:
            found, may_have_duplicates = self.page.get_search_results(self.request, rows, term)
            found = rows.filter(pk__in=found.values("pk")) if may_have_duplicates else found
            # The field is unique, so its index has this order and the limit ends the scan.
            return found.exclude(tenantfair_id=None).order_by(self.field.attname)[: MOST_MATCHES + 1]

        return self._read(select)

    def _values(self, scope_keys: Iterable[str], alias: str) -> Iterator[Any]:
        """Yield the field's value for each id that is the exact text of one."""
        field = self.field
        while field.is_relation:
            field = field.target_field
        for scope_key in scope_keys:
            with suppress(Exception):
                value = field.to_python(validate_tenant(scope_key))
                if isinstance(field, IntegerField):
                    low, high = connections[alias].ops.integer_field_range(field.get_internal_type())
                    value = value if low <= value <= high else None
                if value is not None and str(value) == scope_key:
                    yield value

    def _read(self, select: Callable[[QuerySet[Any]], QuerySet[Any]]) -> dict[str, Name | None]:
        names: dict[str, Name | None] = {}
        try:
            # An annotation, because the queryset may defer the field.
            rows = self._queryset().annotate(tenantfair_id=F(self.field.attname))
            alias = rows.db
            with transaction.atomic(using=alias):
                if connections[alias].vendor == "postgresql":
                    Database(alias).execute("bound_statements", {"milliseconds": WAIT_MILLISECONDS})
                for row in select(rows.using(alias)):
                    if self.page.has_view_or_change_permission(self.request, row):
                        names[str(row.tenantfair_id)] = self._name(row)
                # This ends the timeout, and undoes a statement of `__str__` that has failed.
                transaction.set_rollback(True, using=alias)
        except Exception as error:
            # Its message and its frames may hold names.
            _logger.warning("The rows of TENANT_MODEL could not be read: %s", type(error).__name__)
        # An empty field must not name the runs without a tenant.
        names.pop("", None)
        return names

    def _queryset(self) -> QuerySet[Any]:
        rows, related = self.page.get_queryset(self.request), self.page.get_list_select_related(self.request)
        # As in Django's lists, the queryset's own choice comes first.
        if not related or rows.query.select_related:
            return rows
        return rows.select_related() if isinstance(related, bool) else rows.select_related(*related)

    def _name(self, row: Model) -> Name | None:
        try:
            whole = str(row).strip()
        except Exception:  # the project's `__str__` may raise anything; the id is shown instead
            return None
        # Joining gives a plain string, also for a `SafeString`.
        text = "".join([*whole[:LONGEST_NAME], "…" * (len(whole) > LONGEST_NAME)])
        return Name(display.scope_label(text), self._url(row)) if text else None

    def _url(self, row: Model) -> str:
        view = f"admin:{self.page.opts.app_label}_{self.page.opts.model_name}_change"
        try:
            return reverse(view, args=[quote(row.pk)], current_app=self.site.name)
        except NoReverseMatch:
            return ""
