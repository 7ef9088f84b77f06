"""Serves the admin's pages on each of several databases (decision 0046).

The URL names the database, because a primary key means a different row on each one, and two tabs may show
different databases. With a single database, no URL names it.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from copy import copy
from functools import cache, partial, wraps
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeVar, cast
from urllib.parse import urlencode, urlsplit
from uuid import UUID

from django.contrib import admin, messages
from django.contrib.admin import AdminSite
from django.contrib.admin.models import LogEntry
from django.contrib.admin.utils import quote, unquote
from django.contrib.admin.views.main import PAGE_VAR, SEARCH_VAR, ChangeList
from django.core.exceptions import BadRequest, ValidationError
from django.db import Error
from django.db.models import Model, UUIDField
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.template.response import TemplateResponse
from django.urls import URLPattern, reverse
from django.utils.cache import add_never_cache_headers
from django.utils.encoding import escape_uri_path
from django.utils.translation import gettext as _

from tenantfair import databases
from tenantfair.admin.base.forms import TenantField
from tenantfair.admin.base.names import with_names
from tenantfair.admin.base.terms import refuse_long_terms
from tenantfair.conf import get_settings
from tenantfair.db.plans import index_scans_only
from tenantfair.exceptions import UnknownDatabase
from tenantfair.policy import placement
from tenantfair.utils.context_variables import override

T = TypeVar("T")
M = TypeVar("M", bound=Model)

View = Callable[..., HttpResponse]

DATABASE_VAR: Final = "database"
# The parameter in which Django carries a list's filters to its forms and back.
PRESERVED_VAR: Final = "_changelist_filters"

_current: Final[ContextVar[str | None]] = ContextVar("tenantfair_admin_database", default=None)


def current_alias() -> str:
    """Return the alias that the current page shows and acts on."""
    return _current.get() or get_settings().database


def has_many_databases() -> bool:
    return len(databases.aliases()) > 1


def with_database(url: str, alias: str | None = None) -> str:
    """Add `alias`, or else the current alias, to `url`. With a single database, `url` is unchanged."""
    if not url or not has_many_databases():
        return url
    path, _mark, query = url.partition("?")
    parameters = QueryDict(query, mutable=True)
    parameters[DATABASE_VAR] = alias or current_alias()
    return f"{path}?{parameters.urlencode()}"


def url_name(model: type[Model], view: str) -> str:
    return f"{model._meta.app_label}_{model._meta.model_name}_{view}"


def admin_url(site: AdminSite, name: str, *args: object, query: str = "") -> str:
    """Return the URL of the pattern `name` on the current database."""
    path = reverse(f"admin:{name}", args=args, current_app=site.name)
    return with_database(f"{path}?{query}" if query else path)


def on_others(read: Callable[[], T]) -> dict[str, T | None]:
    """Call `read` on each other database. Return the results by alias; None for an error or a timeout."""
    return {alias: _read_on(alias, read) for alias in databases.aliases() if alias != current_alias()}


def _read_on(alias: str, read: Callable[[], T]) -> T | None:
    with override(_current, alias):
        return databases.ask(alias, read)


class DatabaseChangeList(ChangeList):
    """A change list that keeps the database parameter in its links, and does not treat it as a filter."""

    def get_filters_params(self, params: Any = None) -> Any:
        lookups = super().get_filters_params(params)
        if has_many_databases():
            lookups.pop(DATABASE_VAR, None)
        return lookups


def require_current_database(scope_key: str) -> None:
    """Raise `ValidationError` unless the tenant is on the current database."""
    try:
        alias = _database_of(scope_key)
    except UnknownDatabase as error:
        raise ValidationError(_("This tenant has no known database."), code="database") from error
    if alias != current_alias():
        raise ValidationError(_("This tenant is on the database %s.") % alias, code="database")


def _database_of(scope_key: str) -> str:
    try:
        return placement.locate(scope_key)
    except Error:  # The page of that database reports it.
        return databases.for_tenant(scope_key)


def qualified_id(object_id: object) -> str:
    """Return an object id for the admin's log: `ID@ALIAS`, or the plain id on the first database."""
    alias = current_alias()
    return str(object_id) if alias == databases.aliases()[0] else f"{object_id}@{alias}"


def _named_in(query: QueryDict) -> str | None:
    """Return the alias that a query names. Django's links to and from a form have it in the filters."""
    return query.get(DATABASE_VAR, QueryDict(query.get(PRESERVED_VAR)).get(DATABASE_VAR))


def _same_search(request: HttpRequest, alias: str) -> str:
    query = request.GET.copy()
    query.pop(PAGE_VAR, None)
    return with_database(f"{request.path}?{query.urlencode()}", alias)


if TYPE_CHECKING:
    ModelAdmin = admin.ModelAdmin
else:

    class ModelAdmin:
        """An empty stand-in at run time, so that a mixin can be combined with any ModelAdmin."""

        def __class_getitem__(cls, _model: Any) -> type:
            return cls


@cache
def _keeping_database(changelist: type[Any]) -> type[Any]:
    """Return a subclass of `changelist`, which may be a theme's, that mixes in `DatabaseChangeList`."""
    return type(changelist.__name__, (DatabaseChangeList, changelist), {})


class DatabaseAdminMixin(ModelAdmin[M]):
    """Serves a model's pages on each database. It refuses a search that is too long."""

    # Whether an object id is a tenant id, which means the same on every database.
    is_keyed_by_tenant: ClassVar[bool] = False

    @property
    def urls(self) -> list[Any]:
        """The URL patterns, including those of a subclass, each served on the database of its request."""
        return [self._on_its_database(url) if isinstance(url, URLPattern) else url for url in self.get_urls()]

    def is_search(self, request: HttpRequest) -> bool:
        """Return whether the request searches for something that may be on another database."""
        return bool(self.search_fields and request.GET.get(SEARCH_VAR, "").strip())

    def finds(self, request: HttpRequest) -> bool:
        with index_scans_only(current_alias()):
            term = request.GET[SEARCH_VAR]
            queryset = self.get_queryset(request).order_by(*self.get_ordering(request))
            return "\0" not in term and self.get_search_results(request, queryset, term)[0].exists()

    def tenant_to_add(self, request: HttpRequest) -> str | None:
        """Return the scope of the row that the request adds; None if its form names no valid one."""
        try:
            return str(TenantField(required=False).clean(request.POST.get("tenant")))
        except ValidationError:
            return None

    def get_preserved_filters(self, request: HttpRequest) -> str:
        """Keep the database with the filters, which Django adds to the links of its own templates."""
        preserved = super().get_preserved_filters(request)
        if not has_many_databases():
            return preserved
        filters = with_database(f"?{QueryDict(preserved).get(PRESERVED_VAR, '')}").removeprefix("?")
        return urlencode({PRESERVED_VAR: filters})

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> Any:
        changelist: Any = super().get_changelist(request, **kwargs)
        return _keeping_database(changelist) if has_many_databases() else changelist

    def key_of(self, object_id: str) -> Any:
        """Return the primary key for an object id, or None if the id is malformed."""
        if isinstance(self.opts.pk, UUIDField):
            try:
                return UUID(object_id.strip())
            except ValueError:
                return None
        # 18 digits always fit a bigint.
        well_formed = object_id.isascii() and object_id.isdecimal() and len(object_id) <= 18
        return int(object_id) if well_formed else None

    def url(self, view: str, *args: str, query: str = "") -> str:
        return admin_url(self.admin_site, url_name(self.model, view), *args, query=query)

    def history_view(
        self, request: HttpRequest, object_id: str, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        if self.is_keyed_by_tenant or qualified_id(object_id) == object_id:
            return super().history_view(request, object_id, extra_context)
        logged = self._as_logged(cast(M, self.get_object(request, unquote(object_id))))
        return super().history_view(request, quote(logged.pk), {"object": logged, **(extra_context or {})})

    def log_addition(self, request: HttpRequest, obj: M, message: Any) -> LogEntry:
        return super().log_addition(request, self._as_logged(obj), message)

    def log_change(self, request: HttpRequest, obj: M, message: Any) -> LogEntry:
        return super().log_change(request, self._as_logged(obj), message)

    def log_deletions(self, request: HttpRequest, queryset: Any) -> Any:
        rows: Any = [self._as_logged(obj) for obj in queryset] if has_many_databases() else queryset
        return super().log_deletions(request, rows)

    def _as_logged(self, obj: M) -> M:
        """Return the row with its qualified id as its key, so that "Recent actions" links to its database."""
        if qualified_id(obj.pk) == str(obj.pk):
            return obj
        logged = copy(obj)
        logged.pk = qualified_id(obj.pk)
        return logged

    def _on_its_database(self, pattern: URLPattern) -> URLPattern:
        """Return `pattern` with a view that runs on the database that each request is about."""
        view_name = (pattern.name or "").removeprefix(url_name(self.model, ""))

        @wraps(pattern.callback)
        def view(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
            return with_names(self.admin_site, request, partial(on_database, request, *args, **kwargs))

        def on_database(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
            # Before the view, because a search is first tried on the other databases.
            if view_name == "changelist" and (refusal := refuse_long_terms(request)):
                return refusal
            respond: View = partial(pattern.callback, request, *args, **kwargs)
            if not has_many_databases() or not self.admin_site.has_permission(request):
                return respond()
            chosen = self._choose_database(request, view_name, kwargs.get("object_id"))
            if isinstance(chosen, str):
                with override(_current, chosen):
                    chosen = self._serve(request, view_name, respond)
            add_never_cache_headers(chosen)
            return chosen

        return URLPattern(pattern.pattern, view, pattern.default_args, pattern.name)

    def _choose_database(
        self, request: HttpRequest, view_name: str, object_id: str | None
    ) -> str | HttpResponse:
        """Return the alias for the request, or a redirect to a URL that names it."""
        aliases, named = databases.aliases(), _named_in(request.GET)
        if named is not None and named not in aliases:
            raise Http404("This is not one of tenantfair's databases.")
        if object_id is not None and not self.is_keyed_by_tenant:
            key, at, alias = unquote(object_id).partition("@")
            if at and key and alias in aliases:
                path = escape_uri_path(request.path.replace(object_id, quote(key)))
                return HttpResponseRedirect(with_database(path, alias))
        tenant = None
        if view_name == "add" and request.method == "POST":
            tenant = self.tenant_to_add(request)
        elif named is None and object_id is not None and self.is_keyed_by_tenant:
            tenant = self.key_of(unquote(object_id))
        if tenant is not None:
            with suppress(UnknownDatabase):  # The form reports it.
                return _database_of(tenant)
        if named is not None:
            return named
        # Django's breadcrumbs and menus carry no parameter, so they stay on the referrer's database.
        previous = self._referrer_database(request)
        if previous not in aliases[1:]:
            return aliases[0]
        if request.method not in {"GET", "HEAD"}:
            raise BadRequest("This form does not name its database.")
        return HttpResponseRedirect(with_database(request.get_full_path(), previous))

    def _referrer_database(self, request: HttpRequest) -> str | None:
        with suppress(ValueError):
            referrer = urlsplit(request.headers.get("Referer", ""))
            if self._is_in_app(referrer.path):
                return _named_in(QueryDict(referrer.query))
        return None

    def _is_in_app(self, url: str) -> bool:
        prefix = reverse("admin:app_list", args=[self.opts.app_label], current_app=self.admin_site.name)
        return url.startswith(prefix)

    def _serve(self, request: HttpRequest, view_name: str, respond: View) -> HttpResponse:
        """Run the view on the current database, or redirect a search that has results only on another."""
        also_on: list[str] = []
        try:
            if view_name == "changelist" and request.method == "GET" and self.is_search(request):
                also_on = self._search_other_databases(request)
                if also_on and not self.finds(request):
                    return HttpResponseRedirect(_same_search(request, also_on[0]))
            response = respond()
            if self._is_in_app(response.get("Location", "")):
                response["Location"] = with_database(response["Location"])
            if isinstance(response, TemplateResponse):
                self._render_with_switch(request, response, also_on)
        except Error as error:
            if not databases.is_unreachable(error):
                raise
            context = {**self.admin_site.each_context(request), "title": _("Database unavailable")}
            request.current_app = self.admin_site.name
            response = TemplateResponse(request, "tenantfair/admin/database_down.html", context, status=503)
            self._render_with_switch(request, response, also_on)
        return response

    def _search_other_databases(self, request: HttpRequest) -> list[str]:
        """Return the other databases on which the request's search has a result."""
        if not self.has_view_or_change_permission(request):
            return []
        answers = on_others(lambda: self.finds(request))
        for alias in (alias for alias, answer in answers.items() if answer is None):
            text = _("The database %s does not answer, and was not searched.") % alias
            self.message_user(request, text, messages.WARNING)
        return [alias for alias, answer in answers.items() if answer]

    def _render_with_switch(
        self, request: HttpRequest, response: TemplateResponse, also_on: list[str]
    ) -> None:
        """Add the database switch to the page. Render it now, while its database is still the current one."""
        list_url = self.url("changelist")
        response.context_data = {
            **(response.context_data or {}),
            "page_template": response.resolve_template(response.template_name),
            "database": current_alias(),
            "database_query": with_database("?").removeprefix("?"),
            "database_links": [(alias, with_database(list_url, alias)) for alias in databases.aliases()],
            "found_on": [(alias, _same_search(request, alias)) for alias in also_on],
        }
        response.template_name = "tenantfair/admin/database_switch.html"
        response.render()
