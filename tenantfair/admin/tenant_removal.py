"""The page that removes a tenant. Each POST does a bounded step and never waits for running work."""

from __future__ import annotations

from functools import partial
from typing import Final

from django.contrib import messages
from django.contrib.admin.utils import unquote
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern, path
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair.admin.access import Access
from tenantfair.admin.mixins import BoundedAdminMixin
from tenantfair.admin.object_ids import quoted_id, scope_label
from tenantfair.admin.shown import shown_database
from tenantfair.admin.standalone import batched_view, question_page
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Partition
from tenantfair.runs.removal import RemovalResult, removal_step, remove_tenant
from tenantfair.tenants import TENANTLESS

PERMISSION: Final = "tenantfair.remove_tenant"
# How many runs one request cancels, and how many it deletes, at most.
RUNS_PER_REQUEST: Final = 25_000


def removal_pattern(page: BoundedAdminMixin[Partition]) -> URLPattern:
    """Return the URL pattern of the page."""
    view = batched_view(page, partial(_view, page))
    return path("<path:object_id>/remove/", view, name=f"{page.opts.app_label}_{page.opts.model_name}_remove")


def removal_url(page: BoundedAdminMixin[Partition], request: HttpRequest, scope_key: str) -> str:
    """Return the address of the page for a tenant; empty if the user may not remove tenants."""
    return page.url("remove", quoted_id(scope_key)) if request.user.has_perm(PERMISSION) else ""


def _view(page: BoundedAdminMixin[Partition], request: HttpRequest, object_id: str) -> HttpResponse:
    if not request.user.has_perm(PERMISSION):
        raise PermissionDenied
    scope_key = page.get_object(request, unquote(object_id)).scope_key
    if not Access(page.admin_site, request).unhidden_tenants.filter(pk=scope_key).exists():
        raise Http404
    tenant, name, using = scope_key or TENANTLESS, scope_label(scope_key), shown_database()
    tenant_url = page.url("change", quoted_id(scope_key))
    has_begun = request.method == "POST"
    try:
        if has_begun:
            step = removal_step(tenant, limit=RUNS_PER_REQUEST, using=using)
            if step.removed:
                page.message_user(request, _("The tenant %s was removed.") % name, messages.SUCCESS)
                return HttpResponseRedirect(page.url("changelist"))
            page.message_user(request, _why_not_yet(step), messages.WARNING)
        left = remove_tenant(tenant, dry_run=True, using=using)
    except InvalidOption:
        text = _("%s has members. Remove them or give them another parent first.") % name
        page.message_user(request, text, messages.ERROR)
        return HttpResponseRedirect(tenant_url)
    return question_page(
        page,
        request,
        title=_("Remove tenant"),
        question=_("%s will be removed, with its runs, limits and periodic tasks.") % name,
        facts=[
            (_("runs to cancel"), left.cancelled),
            (_("running runs to wait for"), left.running),
            (_("runs to delete"), left.deleted),
            (_("periodic tasks to delete"), left.periodic_tasks),
        ],
        notes=[
            _("This cannot be undone. The history is kept, and a new run creates the tenant again."),
            _("The tenant is paused first. It stays paused if you stop before it is removed."),
        ],
        button=_("Continue") if has_begun else _("Remove tenant"),
        has_begun=has_begun,
        back_url=tenant_url,
    )


def _why_not_yet(step: RemovalResult) -> str:
    if step.running:
        text = ngettext(
            "%d run is still running. Continue when it has ended, or cancel it.",
            "%d runs are still running. Continue when they have ended, or cancel them.",
            step.running,
        )
        return text % step.running
    if step.protected:
        return _("Other rows in the database refer to this tenant or its runs. Delete those first.")
    return _("The tenant is not removed yet. Continue with what is left.")
