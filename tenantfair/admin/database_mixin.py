"""The hooks of a ModelAdmin that keep its links, searches and log entries on the right database."""

from __future__ import annotations

from copy import copy
from functools import cache
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar, cast
from urllib.parse import urlencode

from django.contrib import admin
from django.contrib.admin.models import LogEntry
from django.contrib.admin.utils import quote, unquote
from django.contrib.admin.views.main import SEARCH_VAR
from django.core.exceptions import ValidationError
from django.db.models import Model
from django.http import HttpRequest, HttpResponse, QueryDict
from django.urls import URLPattern, reverse

from tenantfair.admin.database_views import PRESERVED, on_its_database, qualified_id
from tenantfair.admin.fields import TenantField
from tenantfair.admin.shown import DatabaseChangeList, is_one_of_many, shown_database, with_database
from tenantfair.db.plans import index_scans_only

M = TypeVar("M", bound=Model)

if TYPE_CHECKING:
    ModelAdmin = admin.ModelAdmin
else:

    class ModelAdmin:
        """The mixins name no base at run time, so that any ModelAdmin can be put behind them."""

        def __class_getitem__(cls, _: Any) -> type:
            return cls


@cache
def _keeping_database(changelist: type[Any]) -> type[Any]:
    """Return a theme's own class of lists with `DatabaseChangeList` in front."""
    return type(changelist.__name__, (DatabaseChangeList, changelist), {})


class DatabaseAdminMixin(ModelAdmin[M]):
    """Serves a model's pages on each database. With one database it changes nothing."""

    # Whether an object id is a tenant id, which means the same on every database.
    is_keyed_by_tenant: ClassVar[bool] = False

    @property
    def urls(self) -> list[Any]:
        """The URL patterns, a subclass's too, each served on the database of its request."""
        return [
            URLPattern(one.pattern, on_its_database(self, one.callback, one.name), one.default_args, one.name)
            if isinstance(one, URLPattern)
            else one
            for one in self.get_urls()
        ]

    def is_search(self, request: HttpRequest) -> bool:
        """Return whether the list is asked for something that may be on another database."""
        return bool(self.search_fields and request.GET.get(SEARCH_VAR, "").strip())

    def finds(self, request: HttpRequest) -> bool:
        """Return whether the request's search has a result on the database that is shown."""
        with index_scans_only(shown_database()):
            term = request.GET[SEARCH_VAR]
            found = self.get_queryset(request).order_by(*self.get_ordering(request))
            return "\0" not in term and self.get_search_results(request, found, term)[0].exists()

    def tenant_to_add(self, request: HttpRequest) -> str | None:
        """Return the scope of the row that the request adds; None if its form names no valid one."""
        try:
            return str(TenantField(required=False).clean(request.POST.get("tenant")))
        except ValidationError:
            return None

    def get_preserved_filters(self, request: HttpRequest) -> str:
        """Keep the database with the filters, which Django adds to the links of its own templates."""
        preserved = super().get_preserved_filters(request)
        if not is_one_of_many():
            return preserved
        filters = with_database(f"?{QueryDict(preserved).get(PRESERVED, '')}").removeprefix("?")
        return urlencode({PRESERVED: filters})

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> Any:
        theirs: Any = super().get_changelist(request, **kwargs)
        return _keeping_database(theirs) if is_one_of_many() else theirs

    def key_of(self, object_id: str) -> Any:
        """Return the primary key that an object id names, or None when it can name none."""
        # 18 digits always fit a bigint.
        well_formed = object_id.isascii() and object_id.isdecimal() and len(object_id) <= 18
        return int(object_id) if well_formed else None

    def url(self, view: str, *args: str, query: str = "") -> str:
        """Return the address of one of this model's admin views."""
        name = f"admin:{self.opts.app_label}_{self.opts.model_name}_{view}"
        path = reverse(name, args=args, current_app=self.admin_site.name)
        return with_database(f"{path}?{query}" if query else path)

    def history_view(
        self, request: HttpRequest, object_id: str, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        if self.is_keyed_by_tenant or qualified_id(object_id) == object_id:
            return super().history_view(request, object_id, extra_context)
        shown = self._as_logged(cast(M, self.get_object(request, unquote(object_id))))
        return super().history_view(request, quote(shown.pk), {"object": shown, **(extra_context or {})})

    def log_addition(self, request: HttpRequest, obj: M, message: Any) -> LogEntry:
        return super().log_addition(request, self._as_logged(obj), message)

    def log_change(self, request: HttpRequest, obj: M, message: Any) -> LogEntry:
        return super().log_change(request, self._as_logged(obj), message)

    def log_deletions(self, request: HttpRequest, queryset: Any) -> Any:
        rows: Any = [self._as_logged(obj) for obj in queryset] if is_one_of_many() else queryset
        return super().log_deletions(request, rows)

    def _as_logged(self, obj: M) -> M:
        """Return the row with a key that names its database, by which "Recent actions" links to it."""
        if qualified_id(obj.pk) == str(obj.pk):
            return obj
        logged = copy(obj)
        logged.pk = qualified_id(obj.pk)
        return logged
