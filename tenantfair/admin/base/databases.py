"""The database that the current page shows, and the addresses that name it.

With one database nothing is named. With several, `database_views` sets the alias for each request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from copy import copy
from functools import cache, wraps
from time import monotonic
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeVar, cast
from urllib.parse import urlencode, urlsplit

from django.contrib import admin, messages
from django.contrib.admin import AdminSite
from django.contrib.admin.models import LogEntry
from django.contrib.admin.utils import quote, unquote
from django.contrib.admin.views.main import SEARCH_VAR, ChangeList
from django.core.exceptions import BadRequest, ValidationError
from django.db import Error
from django.db.models import Model
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.template.response import TemplateResponse
from django.urls import URLPattern, reverse
from django.utils.cache import add_never_cache_headers
from django.utils.encoding import escape_uri_path
from django.utils.translation import gettext as _

from tenantfair import databases
from tenantfair.admin.base.forms import TenantField
from tenantfair.conf import get_settings
from tenantfair.db.dedicated import reading_within
from tenantfair.db.plans import index_scans_only
from tenantfair.exceptions import UnknownDatabase

T = TypeVar("T")
M = TypeVar("M", bound=Model)

PARAMETER: Final = "database"
# How long a page waits for another database, and how long it then leaves a silent one alone.
_WAIT_SECONDS: Final = 3
_SKIP_SECONDS: Final = 30

_shown: Final[ContextVar[str | None]] = ContextVar("tenantfair_admin_database", default=None)
_silent_until: Final[dict[str, float]] = {}


def current_alias() -> str:
    """Return the alias that the current page shows and acts on."""
    return _shown.get() or get_settings().database


def has_many_databases() -> bool:
    """Return whether there are other databases than the one shown."""
    return len(databases.aliases()) > 1


@contextmanager
def use_database(alias: str) -> Iterator[None]:
    """Make the admin's querysets, writes and links use `alias` inside the block."""
    token = _shown.set(alias)
    try:
        yield
    finally:
        _shown.reset(token)


def with_database(url: str, alias: str | None = None) -> str:
    """Return `url` on `alias`, or on the database that is shown. With one database it stays as it is."""
    if not url or not has_many_databases():
        return url
    path, _, query = url.partition("?")
    parameters = QueryDict(query, mutable=True)
    parameters[PARAMETER] = alias or current_alias()
    return f"{path}?{parameters.urlencode()}"


def url_name(model: type[Model], view: str) -> str:
    """Return the name of the URL pattern of one of a model's admin views."""
    return f"{model._meta.app_label}_{model._meta.model_name}_{view}"


def admin_url(site: AdminSite, name: str, *args: object, query: str = "") -> str:
    """Return the URL of the pattern `name` on the current database."""
    path = reverse(f"admin:{name}", args=args, current_app=site.name)
    return with_database(f"{path}?{query}" if query else path)


def on_others(read: Callable[[], T]) -> dict[str, T | None]:
    """Return what `read` returns while each other database is shown; None where one fails or is too slow."""
    return {alias: _read_on(alias, read) for alias in databases.aliases() if alias != current_alias()}


def _read_on(alias: str, read: Callable[[], T]) -> T | None:
    began = monotonic()
    if began < _silent_until.get(alias, 0.0):
        return None
    try:
        with use_database(alias), reading_within(_WAIT_SECONDS, alias):
            return read()
    except Error:
        if monotonic() - began >= _WAIT_SECONDS - 1:
            _silent_until[alias] = monotonic() + _SKIP_SECONDS
        return None


class DatabaseChangeList(ChangeList):
    """A list that keeps the database in its links and forms, and does not take it for a filter."""

    def get_filters_params(self, params: Any = None) -> Any:
        lookups = super().get_filters_params(params)
        if has_many_databases():
            lookups.pop(PARAMETER, None)
        return lookups


def require_current_database(scope_key: str) -> None:
    """Raise `ValidationError` unless the map assigns the tenant to the database that the page shows."""
    try:
        home = databases.for_tenant(scope_key)
    except UnknownDatabase as error:
        raise ValidationError(_("This tenant has no known database."), code="database") from error
    if home != current_alias():
        raise ValidationError(_("This tenant is on the database %s.") % home, code="database")


View = Callable[..., HttpResponse]

PRESERVED: Final = "_changelist_filters"


def qualified_id(object_id: object) -> str:
    """Return an id that names a row on the shown database by itself, as the admin's log needs it."""
    alias = current_alias()
    return str(object_id) if alias == databases.aliases()[0] else f"{object_id}@{alias}"


def on_its_database(page: DatabaseAdminMixin[Any], view: View, name: str | None) -> View:
    """Return `view`, whose URL pattern is called `name`, for the database that each request is about."""
    kind = (name or "").removeprefix(f"{page.opts.app_label}_{page.opts.model_name}_")

    @wraps(view)
    def wrapped(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        if not has_many_databases() or not page.admin_site.has_permission(request):
            return view(request, *args, **kwargs)
        chosen = _choose(page, request, kind, kwargs.get("object_id"))
        if isinstance(chosen, str):
            with use_database(chosen):
                chosen = _serve(page, request, kind, lambda: view(request, *args, **kwargs))
        add_never_cache_headers(chosen)
        return chosen

    return wrapped


def _choose(
    page: DatabaseAdminMixin[Any], request: HttpRequest, kind: str, object_id: str | None
) -> str | HttpResponse:
    """Return the alias, or a redirect to an address that names it."""
    aliases, named = databases.aliases(), _named_in(request.GET)
    if named is not None and named not in aliases:
        raise Http404("This is not one of tenantfair's databases.")
    if object_id is not None and not page.is_keyed_by_tenant:
        key, at, alias = unquote(object_id).partition("@")
        if at and key and alias in aliases:
            path = escape_uri_path(request.path.replace(object_id, quote(key)))
            return HttpResponseRedirect(with_database(path, alias))
    tenant = None
    if kind == "add" and request.method == "POST":
        tenant = page.tenant_to_add(request)
    elif named is None and object_id is not None and page.is_keyed_by_tenant:
        tenant = page.key_of(unquote(object_id))
    if tenant is not None:
        with suppress(UnknownDatabase):  # The form reports it.
            return databases.for_tenant(tenant)
    if named is not None:
        return named
    # Django's breadcrumbs and menus carry no parameter.
    came_from = _named_by_referrer(page, request)
    if came_from not in aliases[1:]:
        return aliases[0]
    if request.method not in {"GET", "HEAD"}:
        raise BadRequest("This form does not name its database.")
    return HttpResponseRedirect(with_database(request.get_full_path(), came_from))


def _named_in(query: QueryDict) -> str | None:
    """Return the alias in a query. Django's links to and from a form carry only the preserved filters."""
    return query.get(PARAMETER, QueryDict(query.get(PRESERVED)).get(PARAMETER))


def _named_by_referrer(page: DatabaseAdminMixin[Any], request: HttpRequest) -> str | None:
    with suppress(ValueError):
        referrer = urlsplit(request.headers.get("Referer", ""))
        if referrer.path.startswith(_own_prefix(page)):
            return _named_in(QueryDict(referrer.query))
    return None


def _own_prefix(page: DatabaseAdminMixin[Any]) -> str:
    return reverse("admin:app_list", args=[page.opts.app_label], current_app=page.admin_site.name)


def _serve(
    page: DatabaseAdminMixin[Any], request: HttpRequest, kind: str, respond: Callable[[], HttpResponse]
) -> HttpResponse:
    found_on: list[str] = []
    try:
        if kind == "changelist" and request.method == "GET" and page.is_search(request):
            found_on = _search_others(page, request)
            if found_on and not page.finds(request):
                return HttpResponseRedirect(_same_search(request, found_on[0]))
        response = respond()
        if response.get("Location", "").startswith(_own_prefix(page)):
            response["Location"] = with_database(response["Location"])
        if isinstance(response, TemplateResponse):
            _render_with_switch(page, response, request, found_on)
    except Error as error:
        if not databases.is_unreachable(error):
            raise
        context = {**page.admin_site.each_context(request), "title": _("Database unavailable")}
        request.current_app = page.admin_site.name
        response = TemplateResponse(request, "tenantfair/admin/database_down.html", context, status=503)
        _render_with_switch(page, response, request, found_on)
    return response


def _search_others(page: DatabaseAdminMixin[Any], request: HttpRequest) -> list[str]:
    """Return the other databases on which the list's search finds something."""
    if not page.has_view_or_change_permission(request):
        return []
    answers = on_others(lambda: page.finds(request))
    for alias in (alias for alias, answer in answers.items() if answer is None):
        text = _("The database %s does not answer, and was not searched.") % alias
        page.message_user(request, text, messages.WARNING)
    return [alias for alias, answer in answers.items() if answer]


def _same_search(request: HttpRequest, alias: str) -> str:
    query = request.GET.copy()
    query.pop("p", None)
    return with_database(f"{request.path}?{query.urlencode()}", alias)


def _render_with_switch(
    page: DatabaseAdminMixin[Any], response: TemplateResponse, request: HttpRequest, found_on: list[str]
) -> None:
    """Put the switch above the response's own template, and render it while the database is shown."""
    response.context_data = {
        **(response.context_data or {}),
        "page_template": response.resolve_template(response.template_name),
        "database": current_alias(),
        "database_query": with_database("?").removeprefix("?"),
        "database_links": [(one, with_database(page.url("changelist"), one)) for one in databases.aliases()],
        "found_on": [(alias, _same_search(request, alias)) for alias in found_on],
    }
    response.template_name = "tenantfair/admin/database_switch.html"
    response.render()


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
        with index_scans_only(current_alias()):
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
        if not has_many_databases():
            return preserved
        filters = with_database(f"?{QueryDict(preserved).get(PRESERVED, '')}").removeprefix("?")
        return urlencode({PRESERVED: filters})

    def get_changelist(self, request: HttpRequest, **kwargs: Any) -> Any:
        theirs: Any = super().get_changelist(request, **kwargs)
        return _keeping_database(theirs) if has_many_databases() else theirs

    def key_of(self, object_id: str) -> Any:
        """Return the primary key that an object id names, or None when it can name none."""
        # 18 digits always fit a bigint.
        well_formed = object_id.isascii() and object_id.isdecimal() and len(object_id) <= 18
        return int(object_id) if well_formed else None

    def url(self, view: str, *args: str, query: str = "") -> str:
        """Return the URL of one of this model's admin views."""
        return admin_url(self.admin_site, url_name(self.model, view), *args, query=query)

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
        rows: Any = [self._as_logged(obj) for obj in queryset] if has_many_databases() else queryset
        return super().log_deletions(request, rows)

    def _as_logged(self, obj: M) -> M:
        """Return the row with a key that names its database, by which "Recent actions" links to it."""
        if qualified_id(obj.pk) == str(obj.pk):
            return obj
        logged = copy(obj)
        logged.pk = qualified_id(obj.pk)
        return logged
