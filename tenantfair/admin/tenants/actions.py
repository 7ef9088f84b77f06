"""The actions on tenants: pausing and resuming, resetting overrides, and removal."""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import Final

from django.contrib import messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.contrib.admin.utils import unquote
from django.core.exceptions import PermissionDenied, ValidationError
from django.db.models import Q, QuerySet
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.translation import gettext as _
from django.utils.translation import ngettext, ngettext_lazy

from tenantfair import policy
from tenantfair.admin.base import names
from tenantfair.admin.base.access import Access, actor_of, unless_denied
from tenantfair.admin.base.customers import is_customer
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import PauseLengthField, require_option_support
from tenantfair.admin.base.links import quoted_id, shown_tenant, to_object_id
from tenantfair.admin.base.markup import code, scope_label
from tenantfair.admin.base.mixins import BoundedAdminMixin, is_confirmed
from tenantfair.admin.base.pauses import record_reason
from tenantfair.admin.tenants.forms import change_text, override_text, to_tenant
from tenantfair.admin.tenants.listing import attach_inspections, inspection_of
from tenantfair.exceptions import InvalidOption, NotInitialized, StaleVersion, TenantMoved
from tenantfair.models import Partition
from tenantfair.monitoring import origins
from tenantfair.policy.options import CAP, CONFIGURABLE, CONFIGURED
from tenantfair.runs.actions.removal import RemovalResult, removal_step, remove_tenant
from tenantfair.tenants import TENANTLESS

_VERSION_FIELD: Final = "expected_version"
_REMOVE_PERMISSION: Final = "tenantfair.remove_tenant"
# How many runs one request of a removal cancels, and how many it deletes, at most.
RUNS_PER_REQUEST: Final = 25_000

_RESET_MESSAGES: Final = {
    "reset": (messages.SUCCESS, ngettext_lazy("%d override was reset.", "%d overrides were reset.")),
    "inherits": (messages.INFO, ngettext_lazy("%d tenant has no override.", "%d tenants have no override.")),
    "stale": (
        messages.WARNING,
        ngettext_lazy(
            "%d override was changed meanwhile and left alone.",
            "%d overrides were changed meanwhile and left alone.",
        ),
    ),
    "moved": (
        messages.WARNING,
        ngettext_lazy(
            "%d tenant has moved to another database and was left alone.",
            "%d tenants have moved to another database and were left alone.",
        ),
    ),
    "not_initialized": (
        messages.ERROR,
        ngettext_lazy(
            "%d override was left alone: the policy is not initialised.",
            "%d overrides were left alone: the policy is not initialised.",
        ),
    ),
}

TenantAdmin = BoundedAdminMixin[Partition]


def tenant_url(page: TenantAdmin, scope_key: str) -> str:
    """Return the URL of a tenant's page."""
    return page.url("change", quoted_id(scope_key))


# Pausing and resuming


def set_paused(
    page: TenantAdmin, request: HttpRequest, queryset: QuerySet[Partition], *, paused: bool
) -> HttpResponse | None:
    """Pause or resume the chosen tenants. The button on a tenant's page leads back to that page."""
    _write_pauses(page, request, queryset, paused=paused)
    if "_continue" in request.POST and (tenant := queryset.first()):
        return HttpResponseRedirect(tenant_url(page, tenant.scope_key))
    return None


def _write_pauses(
    page: TenantAdmin, request: HttpRequest, queryset: QuerySet[Partition], *, paused: bool
) -> None:
    """Change each tenant that is not in that state yet, and report how many were changed."""
    try:
        require_option_support(current_alias())
        until = PauseLengthField().clean(request.POST.get("length")) if paused else None
    except ValidationError as error:
        page.message_user(request, error.messages[0], messages.ERROR)
        return
    # While a move holds a tenant, `paused` is always set, and its pause may be that of the source.
    unchanged = Q(paused=paused, paused_until=None, moved_to=None, moving_from=None)
    write = partial(policy.pause, until=until) if paused else policy.resume
    changed = moved = 0
    for partition in (queryset if until else queryset.exclude(unchanged)).order_by("scope_key"):
        try:
            written = write(to_tenant(partition.scope_key), using=current_alias())
        except TenantMoved:
            moved += 1
            continue
        changed += 1
        if paused:
            record_reason(partition.scope_key, request.POST.get("reason", ""))
        before = not paused if partition.is_held else partition.paused
        after = f"until {written.paused_until}" if until else paused
        page.log_change(request, partition, f"Paused: {before} -> {after} (version {written.version})")
    if moved:
        page.message_user(
            request, _("Tenants that have moved to another database were left alone."), messages.WARNING
        )
    if paused:
        text = ngettext("%d tenant was paused.", "%d tenants were paused.", changed)
    else:
        text = ngettext("%d tenant was resumed.", "%d tenants were resumed.", changed)
    page.message_user(request, text % changed, messages.SUCCESS if changed else messages.INFO)


# Resetting overrides


def reset_after_confirmation(
    page: TenantAdmin, request: HttpRequest, queryset: QuerySet[Partition]
) -> HttpResponse | None:
    """Ask for confirmation, then reset the chosen overrides that have not changed since."""
    if not is_confirmed(request):
        return _confirm_reset(page, request, queryset)
    _report_resets(page, request, _reset(page, request, queryset))
    return None


def _confirm_reset(page: TenantAdmin, request: HttpRequest, queryset: QuerySet[Partition]) -> HttpResponse:
    """Return the confirmation page, which carries each scope's current version."""
    partitions = list(queryset)
    attach_inspections(partitions)
    overridden = [partition for partition in partitions if partition.max_active is not None]
    return page.confirmation(
        request,
        action="reset_overrides",
        title=_("Reset overrides"),
        question=ngettext(
            "%(number)d override will be reset to the default cap.",
            "%(number)d overrides will be reset to the default cap.",
            len(overridden),
        )
        % {"number": len(overridden)},
        explanation=_(
            "No run is stopped. If a tenant uses more slots than the default cap allows, none of its other"
            " runs starts until it is below that cap."
        ),
        possible=len(overridden),
        columns=[_("tenant"), _("override"), _("slots in use")],
        rows=[
            {
                "object_id": to_object_id(partition.scope_key),
                "hidden": [(_VERSION_FIELD, partition.partition_version)],
                "cells": [
                    shown_tenant(partition.scope_key),
                    override_text(partition.max_active),
                    inspection_of(partition).admitted_ready + inspection_of(partition).admitted_claimed,
                ],
                "left_alone": partition.max_active is None,
            }
            for partition in partitions
        ],
    )


def _reset(page: TenantAdmin, request: HttpRequest, queryset: QuerySet[Partition]) -> Counter[str]:
    """Reset each override separately, so that one failure does not affect the others. Count the outcomes."""
    versions = _confirmed_versions(request)
    outcomes: Counter[str] = Counter()
    for partition in queryset:
        before, expected = partition.max_active, versions.get(partition.scope_key)
        if before is None or expected is None:
            outcomes["inherits" if before is None else "stale"] += 1
            continue
        try:
            written = policy.reset_override(
                to_tenant(partition.scope_key), expected_version=expected, using=current_alias()
            )
        except StaleVersion:
            outcomes["stale"] += 1
        except TenantMoved:
            outcomes["moved"] += 1
        except NotInitialized:
            outcomes["not_initialized"] += 1
        else:
            outcomes["reset"] += 1
            partition.max_active, partition.partition_version = written.cap, written.version
            page.log_change(request, partition, change_text(before, partition))
    return outcomes


def _confirmed_versions(request: HttpRequest) -> dict[str, int]:
    """Return each scope's version from the confirmation page; both fields have the same order."""
    versions = request.POST.getlist(_VERSION_FIELD)
    scope_keys = request.POST.getlist(ACTION_CHECKBOX_NAME)
    return {
        scope_key: int(version)
        for scope_key, version in zip(scope_keys, versions, strict=False)
        if version.isascii() and version.isdecimal() and len(version) <= 18
    }


def _report_resets(page: TenantAdmin, request: HttpRequest, outcomes: Counter[str]) -> None:
    for outcome, (level, text) in _RESET_MESSAGES.items():
        if outcomes[outcome]:
            page.message_user(request, text % outcomes[outcome], level)


# Removal


def _may_remove(page: TenantAdmin, request: HttpRequest, scope_key: str) -> bool:
    if not request.user.has_perm(_REMOVE_PERMISSION):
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
    if not tenant.filter(CONFIGURED).exists():
        return False
    if any(tenant.filter(option.is_set).exists() for option in (CAP, *CONFIGURABLE)):
        return True
    origin = None
    with unless_denied(current_alias()):
        origin = origins.of_tenants([scope_key], using=current_alias())
    return origin is None or origin.actor != actor


def removal_url(page: TenantAdmin, request: HttpRequest, scope_key: str) -> str:
    """Return the URL of the page that removes a tenant; empty if the user may not remove tenants."""
    return page.url("remove", quoted_id(scope_key)) if _may_remove(page, request, scope_key) else ""


def removal_view(page: TenantAdmin, request: HttpRequest, object_id: str) -> HttpResponse:
    """Ask on GET. On POST do one bounded step of the removal, without waiting for running runs."""
    if not request.user.has_perm(_REMOVE_PERMISSION):
        raise PermissionDenied
    scope_key = page.get_object(request, unquote(object_id)).scope_key
    if not Access(page.admin_site, request).unhidden_tenants.filter(pk=scope_key).exists():
        raise Http404
    if not _may_remove(page, request, scope_key):
        raise PermissionDenied
    tenant, name, using = scope_key or TENANTLESS, scope_label(scope_key), current_alias()
    back_url = tenant_url(page, scope_key)
    has_begun = request.method == "POST"
    try:
        if has_begun:
            step = removal_step(tenant, limit=RUNS_PER_REQUEST, using=using)
            if step.removed:
                if step.remains_on is None:
                    page.message_user(request, _("The tenant %s was removed.") % name, messages.SUCCESS)
                else:
                    text = _(
                        "%(tenant)s is still on the database %(database)s. Only its rows here were deleted."
                    )
                    page.message_user(
                        request, text % {"tenant": name, "database": step.remains_on}, messages.WARNING
                    )
                return HttpResponseRedirect(page.url("changelist"))
            page.message_user(request, _why_not_yet(step), messages.WARNING)
        remaining = remove_tenant(tenant, dry_run=True, using=using)
    except InvalidOption:
        text = _("%s has members. Remove them or give them another parent first.") % name
        page.message_user(request, text, messages.ERROR)
        return HttpResponseRedirect(back_url)
    if remaining.remains_on is None:
        question = _("%s will be removed, with its runs, limits and periodic tasks.") % name
    else:
        question = _(
            "%(tenant)s is on the database %(database)s, and stays there. Only its rows here will be deleted."
        ) % {"tenant": name, "database": remaining.remains_on}
    context = {
        "title": _("Remove tenant"),
        "question": question,
        "facts": [
            *([(_("tenant id"), code(scope_key))] if names.name_of(scope_key) else []),
            (_("runs to cancel"), remaining.cancelled),
            (_("running runs to wait for"), remaining.running),
            (_("runs to delete"), remaining.deleted),
            (_("periodic tasks to delete"), remaining.periodic_tasks),
        ],
        "notes": [
            _("This cannot be undone. The history is kept, and a new run creates the tenant again."),
            _("The tenant is paused first. It stays paused if you stop before it is removed."),
        ],
        "button": _("Continue") if has_begun else _("Remove tenant"),
        "has_begun": has_begun,
        "back_url": back_url,
    }
    return page.render_page(request, "question.html", context)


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
