"""The page that removes a tenant."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from django.contrib import messages
from django.contrib.admin.utils import unquote
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access, actor_of
from tenantfair.admin.base.customers import is_customer
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.links import quoted_id
from tenantfair.admin.base.markup import code, scope_label
from tenantfair.admin.base.mixins import BoundedAdminMixin, Gone
from tenantfair.admin.base.pauses import pause_notes, pause_of
from tenantfair.admin.base.versions import VERSION_FIELD, shown_version
from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Partition
from tenantfair.policy.options import CAP, CONFIGURABLE, CONFIGURED
from tenantfair.policy.queue_pauses import HAS_OWN_PAUSE
from tenantfair.runs.actions.removal import RemovalResult, removal_step, remove_tenant
from tenantfair.runs.successors import places
from tenantfair.tenants import TENANTLESS

_REMOVE_PERMISSION: Final = "tenantfair.remove_tenant"
# How many runs one request of a removal cancels, and how many it deletes, at most.
RUNS_PER_REQUEST: Final = 25_000

TenantAdmin = BoundedAdminMixin[Partition]


def tenant_url(page: TenantAdmin, scope_key: str) -> str:
    return page.url("change", quoted_id(scope_key))


def sees_parent(page: TenantAdmin, request: HttpRequest, group_key: str | None) -> bool:
    """Return whether a tenant is in no group, or in one whose parent this user may see."""
    return group_key is None or page.get_queryset(request).filter(pk=group_key).exists()


def _may_remove(page: TenantAdmin, request: HttpRequest, scope_key: str) -> bool:
    # It would come back without its parent, and so without limits that this user cannot even see.
    parent = Partition.objects.using(current_alias()).filter(pk=scope_key).values_list("group_key", flat=True)
    if not request.user.has_perm(_REMOVE_PERMISSION) or not sees_parent(page, request, parent.first()):
        return False
    if page.has_change_permission(request):
        return True
    # A removal also deletes the tenant's limits and pause, which its staff must not lift in that way.
    return not is_customer(request) and not (
        Access(page.admin_site, request).hides_tenants and _has_limits(scope_key, actor_of(request))
    )


def _has_limits(scope_key: str, actor: str) -> bool:
    """Return whether a tenant has an option, other than the pause with which `actor` began to remove it."""
    tenant = Partition.objects.using(current_alias()).filter(scope_key=scope_key)
    if (row := tenant.filter(CONFIGURED).first()) is None:
        return False
    conditions = [HAS_OWN_PAUSE, *(option.is_set for option in (CAP, *CONFIGURABLE))]
    if any(tenant.filter(condition).exists() for condition in conditions):
        return True
    # Any later pause writes the row, even one from code that the history does not show.
    return not (origin := pause_of(row).origin) or origin.actor != actor or row.updated_at > origin.at


def removal_url(page: TenantAdmin, request: HttpRequest, scope_key: str) -> str:
    """Return the URL of the page that removes a tenant; empty if the user may not remove tenants."""
    return page.url("remove", quoted_id(scope_key)) if _may_remove(page, request, scope_key) else ""


def removal_view(page: TenantAdmin, request: HttpRequest, object_id: str) -> HttpResponse:
    """Ask on GET. On POST do one bounded step of the removal, without waiting for running runs."""
    if not request.user.has_perm(_REMOVE_PERMISSION):
        raise PermissionDenied
    access = Access(page.admin_site, request)
    scope_key = page.get_object(request, unquote(object_id)).scope_key
    versions = access.unhidden_tenants.filter(pk=scope_key).values_list("partition_version", flat=True)
    if (version := versions.first()) is None:
        raise Gone
    if not _may_remove(page, request, scope_key):
        raise PermissionDenied
    tenant, name, using = scope_key or TENANTLESS, scope_label(scope_key), current_alias()
    back_url = tenant_url(page, scope_key)
    has_begun = request.method == "POST" and shown_version(request) == version
    try:
        if has_begun:
            step = removal_step(tenant, limit=RUNS_PER_REQUEST, using=using)
            level = messages.SUCCESS if step.removed and not step.remains_on else messages.WARNING
            page.message_user(request, _outcome(step, name, scope_key), level)
            if step.removed:
                return HttpResponseRedirect(page.url("changelist"))
        remaining = remove_tenant(tenant, dry_run=True, using=using)
    except InvalidOption:
        text = _("The tenant %s has members. Remove them or give them another parent first.") % name
        return page.redirect_with(request, text, messages.ERROR, back_url)
    if request.method == "POST" and not has_begun:
        page.message_user(request, _("This was changed in the meantime. Confirm again."), messages.ERROR)
    if remaining.remains_on is None:
        question = _("%s will be removed, with its runs, limits and periodic tasks.") % name
    else:
        question = _(
            "%(tenant)s is on the database %(database)s, and stays there. Only its rows here will be deleted."
        ) % {"tenant": name, "database": remaining.remains_on}
    ticks = _("An entry of the setting PERIODIC can create it again at its next tick.")
    context = {
        "title": _("Remove tenant"),
        "question": question,
        # Read before the pause, so that the version covers nothing that the page does not show.
        "fields": {VERSION_FIELD: str(versions.first())},
        "pause_notes": pause_notes(access, scope_key),
        "facts": [
            *([(_("tenant id"), code(scope_key))] if names.name_of(scope_key) else []),
            (_("runs to cancel"), remaining.cancelled),
            (_("running runs to wait for"), remaining.running),
            (_("runs to delete"), remaining.deleted),
            (_("periodic tasks to delete"), remaining.periodic_tasks),
        ],
        "notes": [
            _("This cannot be undone. The history is kept, and a new run creates the tenant again."),
            _("The tenant is paused and its periodic tasks are disabled first. If you stop, they stay so."),
            *[ticks] * _may_tick(scope_key),
        ],
        "button": _("Continue") if has_begun else _("Remove tenant"),
        "has_begun": has_begun,
        "back_url": back_url,
    }
    return page.render_page(request, "question.html", context)


def _may_tick(scope_key: str) -> bool:
    """Return whether an entry of PERIODIC names the tenant, or has a function that may."""
    entries = [entry for entry in get_settings().periodic.values() if isinstance(entry, Mapping)]
    named = {"" if entry.get("tenant") is TENANTLESS else str(entry.get("tenant")) for entry in entries}
    return scope_key in named or any("tenants" in entry for entry in entries)


def _outcome(step: RemovalResult, name: str, scope_key: str) -> str:
    if step.removed:
        text = _("The tenant %(tenant)s is still on %(database)s. Only its rows here were deleted.")
        facts = {"tenant": name, "database": step.remains_on}
        return text % facts if step.remains_on else _("The tenant %s was removed.") % name
    if 0 < step.running <= len(places.of_tenant(Database(current_alias()), scope_key)):
        return _("Cancelled tasks have yet to stop. Continue when they have.")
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
