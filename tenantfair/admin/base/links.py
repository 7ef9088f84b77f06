"""Object ids of tenants, and links between the admin's pages."""

from __future__ import annotations

from datetime import datetime
from typing import Any, Final, Literal
from urllib.parse import urlencode

from django.contrib.admin.utils import quote
from django.db.models import Model
from django.urls import NoReverseMatch
from django.utils.functional import lazy
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _

from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.counts import less, number
from tenantfair.admin.base.databases import admin_url, url_name
from tenantfair.admin.base.markup import id_label, link, with_detail
from tenantfair.admin.base.tenancy import has_tenants
from tenantfair.exceptions import InvalidTenant
from tenantfair.models import Partition, Run
from tenantfair.monitoring import Count
from tenantfair.monitoring.retries import Apart
from tenantfair.tenants import TENANTLESS_SCOPE, validate_tenant

# A tenant's object id is its scope key, except for two keys that no URL can carry: the tenantless scope's is
# empty, and browsers resolve a key of dots as a relative path. Their ids start with a space, which no tenant
# id does.
TENANTLESS_ID: Final = " tenantless"
_BEFORE_DOTS: Final = " "


def to_object_id(scope_key: str) -> str:
    if scope_key == TENANTLESS_SCOPE:
        return TENANTLESS_ID
    return _BEFORE_DOTS + scope_key if _is_dots(scope_key) else scope_key


def quoted_id(scope_key: str) -> str:
    return str(quote(to_object_id(scope_key)))


def to_scope_key(object_id: str) -> str | None:
    """Return the scope key for an object id, or None if the id is not valid."""
    if object_id == TENANTLESS_ID:
        return TENANTLESS_SCOPE
    dots = object_id.removeprefix(_BEFORE_DOTS)
    try:
        return validate_tenant(dots if _is_dots(dots) else object_id)
    except InvalidTenant:
        return None


def _is_dots(text: str) -> bool:
    return set(text) == {"."}


# The values of the parameter `state` that differ from the words on the pages. In a URL, `failed` is a single
# state.
_STATE_PARAMETERS: Final = {"running": "claimed", "failed": "failed_or_poisoned", "failed_only": "failed"}


def runs_query(
    *,
    state: str | None = None,
    tenant: str | None = None,
    period: str | tuple[datetime, datetime | None] | None = None,
    **others: str | None,
) -> str:
    """Return the query string of a filtered list of runs. A filter that is None is left out.

    `state` is a `Word` or a key of `_STATE_PARAMETERS`. `tenant` is a scope key, which is empty for the
    tenantless scope. `period` is "hour", "day", or a start and an end. `others` are parameters of the list,
    such as `task`.
    """
    since, until = period if isinstance(period, tuple) else (None, None)
    parameters = {
        "state": state and _STATE_PARAMETERS.get(state, state),
        "scope": None if tenant is None else to_object_id(tenant),
        **others,
        "period": period if isinstance(period, str) else None,
        "since": since and since.isoformat(),
        "until": until and until.isoformat(),
    }
    return urlencode({name: value for name, value in parameters.items() if value})


class Links:
    """Builds the URLs that one user may follow.

    A URL is empty if the user may not view the model, if the site does not have the view, or for
    a tenant's page in a project without tenants.
    """

    def __init__(self, access: Access) -> None:
        self.access = access

    def named(self, model: type[Model], name: str, *args: object, query: str = "") -> str:
        """Return the URL of the pattern `name`, which belongs to the admin of `model`."""
        if not self.access.may_view(model):
            return ""
        try:
            return admin_url(self.access.site, name, *args, query=query)
        except NoReverseMatch:
            return ""

    def page(self, model: type[Model], view: str = "changelist", *args: object, query: str = "") -> str:
        if model is Partition and not has_tenants():
            return ""
        return self.named(model, url_name(model, view), *args, query=query)

    def runs(self, **filters: Any) -> str:
        """Return the URL of the runs that match. `filters` are the arguments of `runs_query()`."""
        return self.page(Run, query=runs_query(**filters))

    def due(self, backlog: Count, apart: Apart, tenant: str) -> SafeString:
        """Return a tenant's due runs, and below them its runs that retry now or that a paused task holds."""

        def to(state: str, count: Count, text: str = "%s") -> SafeString:
            return link(text % number(count), self.runs(tenant=tenant, state=state) if count else "")

        cell = to("due", less(backlog, apart.retrying))
        if apart.retrying:
            cell = with_detail(cell, to("retrying", Count(apart.retrying, backlog.kind), _("%s retrying")))
        if held := apart.held_by_paused_tasks:
            cell = with_detail(cell, to("scheduled", held, _("%s held by a paused task")))
        return cell

    def behind_keys(self, count: Count, **filters: Any) -> SafeString:
        """Return the number of runs that wait for a serial key, linked to the waiting runs that match."""
        return link(_("%s behind a key") % number(count), self.runs(state="waiting", **filters))

    def bulk(self, action: Literal["cancel", "retry"], **filters: Any) -> str:
        """Return the URL of the page that confirms an action on all runs that match."""
        has_permission = getattr(self.access.admin_of(Run), f"has_{action}_permission", None)
        if has_permission and has_permission(self.access.request):
            return self.page(Run, f"{action}_matching", query=runs_query(**filters))
        return ""

    def tenant_page(self, scope_key: str) -> str:
        return self.page(Partition, "change", quoted_id(scope_key))

    def tenant(self, scope_key: str) -> Any:
        return shown_tenant(scope_key, link(id_label(scope_key), self.tenant_page(scope_key)))

    def tenants_by(self, column: str) -> str:
        """Return the URL of the list of tenants, sorted by one of its columns."""
        page, request = self.access.admin_of(Partition), self.access.request
        columns = [] if page is None else list(page.get_list_display(request))
        if page is None or column not in columns:
            return self.page(Partition)
        # The list has a column of checkboxes in front if the user has any action.
        position = columns.index(column) + bool(page.get_actions(request))
        return self.page(Partition, query=f"o={position}")


def shown_tenant(scope_key: str, unnamed: str | None = None, *, is_linked: bool = True) -> Any:
    """Return a tenant's name, linked to its page, and its id, linked to its row of `TENANT_MODEL`.

    A tenant without a name is shown as `unnamed`, or else by its id. The HTML is lazy, so that the name is
    read with the others of the page.
    """
    unnamed = id_label(scope_key) if unnamed is None else unnamed
    if (rows := names.tenant_rows()) is None:
        return unnamed
    names.expect([scope_key])

    def html() -> SafeString:
        if (name := names.name_of(scope_key)) is None:
            return format_html("{}", unnamed)
        url = Links(Access(rows.site, rows.request)).tenant_page(scope_key) if is_linked else ""
        return format_html(
            '<span class="tenantfair-named" title="{} ({})"><bdi>{}</bdi> <small>{}</small></span>',
            name.text,
            id_label(scope_key),
            link(name.text, url),
            link(names.brief_id(scope_key), name.url if is_linked else ""),
        )

    return lazy(html, SafeString)()
