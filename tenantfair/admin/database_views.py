"""Decides which database a request to one of the admin's views is about (decision 0046).

The address names it, because a primary key means another row on each database and two tabs may differ.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from django.contrib import messages
from django.contrib.admin.utils import quote, unquote
from django.core.exceptions import BadRequest
from django.db import Error
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.template.response import TemplateResponse
from django.urls import reverse
from django.utils.cache import add_never_cache_headers
from django.utils.encoding import escape_uri_path
from django.utils.translation import gettext as _

from tenantfair import databases
from tenantfair.admin.shown import (
    PARAMETER,
    is_one_of_many,
    on_others,
    showing,
    shown_database,
    with_database,
)
from tenantfair.exceptions import UnknownDatabase

if TYPE_CHECKING:
    from tenantfair.admin.database_mixin import DatabaseAdminMixin

View = Callable[..., HttpResponse]

PRESERVED: Final = "_changelist_filters"


def qualified_id(object_id: object) -> str:
    """Return an id that names a row on the shown database by itself, as the admin's log needs it."""
    alias = shown_database()
    return str(object_id) if alias == databases.aliases()[0] else f"{object_id}@{alias}"


def on_its_database(page: DatabaseAdminMixin[Any], view: View, name: str | None) -> View:
    """Return `view`, whose URL pattern is called `name`, for the database that each request is about."""
    kind = (name or "").removeprefix(f"{page.opts.app_label}_{page.opts.model_name}_")

    @wraps(view)
    def wrapped(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        if not is_one_of_many() or not page.admin_site.has_permission(request):
            return view(request, *args, **kwargs)
        chosen = _choose(page, request, kind, kwargs.get("object_id"))
        if isinstance(chosen, str):
            with showing(chosen):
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
        "database": shown_database(),
        "database_query": with_database("?").removeprefix("?"),
        "database_links": [(one, with_database(page.url("changelist"), one)) for one in databases.aliases()],
        "found_on": [(alias, _same_search(request, alias)) for alias in found_on],
    }
    response.template_name = "tenantfair/admin/database_switch.html"
    response.render()
