"""The names of the tenants on one page, from `TENANT_MODEL`.

A page calls `expect()` with the tenants that it will show. The first name that is needed then reads them all
in one query. Without the setting or the permission, and outside a page, no tenant has a name.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final

from django.contrib import messages
from django.contrib.admin import AdminSite
from django.http import HttpRequest, HttpResponse
from django.template.response import SimpleTemplateResponse
from django.utils.formats import number_format
from django.utils.translation import gettext as _

from tenantfair.admin.base.tenant_rows import MOST_MATCHES, Name, TenantRows
from tenantfair.conf import get_settings, tenant_model
from tenantfair.core import display
from tenantfair.exceptions import ConfigurationError
from tenantfair.runs.reading.searching import SHORT_ID_DIGITS
from tenantfair.utils.context_variables import override

_UUID: Final = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.IGNORECASE)
# No text from the database has this character.
_MARK: Final = "\0"


@dataclass
class _Names:
    """What one request has read, and will read."""

    rows: TenantRows
    known: dict[str, Name | None] = field(default_factory=dict)
    expected: set[str] = field(default_factory=set)
    searches: dict[str, list[str]] = field(default_factory=dict)
    is_postponed: bool = False


_current: Final[ContextVar[_Names | None]] = ContextVar("tenantfair_admin_names", default=None)


def with_names(site: AdminSite, request: HttpRequest, respond: Callable[[], HttpResponse]) -> HttpResponse:
    """Call a view, with names that belong to this request alone."""
    model = None
    with suppress(ConfigurationError):  # A system check reports it.
        model = tenant_model() if get_settings().has_tenants else None
    if model is None or not site.has_permission(request):
        return respond()
    rows = TenantRows(*model, site, request)
    names = _Names(rows) if rows.page.has_view_or_change_permission(request) else None
    with override(_current, names):
        response = respond()
    if isinstance(response, SimpleTemplateResponse) and not response.is_rendered:
        # Django renders it after the view has returned and the middleware has seen its context.
        response.render = override(_current, names)(response.render)  # type: ignore[method-assign]
    return response


def tenant_rows() -> TenantRows | None:
    """Return the source of the current page's names, or None if it shows none."""
    names = _current.get()
    return names.rows if names else None


def expect(scope_keys: Iterable[str | None]) -> None:
    """Add tenants to the next query for names."""
    if names := _current.get():
        names.expected.update(filter(None, scope_keys))


def name_of(scope_key: str) -> Name | None:
    """Return a tenant's name, or None if it has none for this user."""
    names = _current.get()
    if names is None or not scope_key:
        return None
    if scope_key not in names.known:
        wanted = {scope_key, *names.expected} - names.known.keys()
        names.known |= dict.fromkeys(wanted) | names.rows.with_ids(wanted)
    return names.known[scope_key]


def brief_id(scope_key: str) -> str:
    """Return the id that stands beside a name, which two tenants may share. Of a UUID it is the end."""
    return (
        f"…{scope_key[-SHORT_ID_DIGITS:]}" if _UUID.fullmatch(scope_key) else display.scope_label(scope_key)
    )


def named(scope_key: str) -> str | None:
    """Return a tenant's name and id as plain text, or None if it has no name."""
    if (names := _current.get()) and names.is_postponed and scope_key:
        expect([scope_key])
        return f"{_MARK}{scope_key}{_MARK}"
    name = name_of(scope_key)
    return name and f"{name.text} ({brief_id(scope_key)})"


@contextmanager
def postponed() -> Iterator[None]:
    """Make `named()` return placeholders for `filled()`, while more tenants may still be expected."""
    names = _current.get()
    if names:
        names.is_postponed = True
    try:
        yield
    finally:
        if names:
            names.is_postponed = False


def filled(text: str) -> str:
    """Return `text` with a name, or else the id, in place of each placeholder."""
    return re.sub(
        f"{_MARK}(.+?){_MARK}", lambda found: named(found[1]) or display.scope_label(found[1]), text
    )


def is_searchable() -> bool:
    """Return whether the user can search for tenants by the model's `search_fields`."""
    rows = tenant_rows()
    return rows is not None and rows.is_searchable


def search(term: str) -> list[str]:
    """Return the ids of the rows that the model's search finds, and warn the user if there are too many."""
    names = _current.get()
    if names is None or not is_searchable() or not term or "\0" in term:
        return []
    if term not in names.searches:
        found = names.rows.matching(term)
        names.known |= found
        names.searches[term] = list(found)[:MOST_MATCHES]
        if len(found) > MOST_MATCHES:
            text = _("More than %s names match, and the others are left out. Type more of the name.")
            messages.warning(names.rows.request, text % number_format(MOST_MATCHES, force_grouping=True))
    return names.searches[term]
