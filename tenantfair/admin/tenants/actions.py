"""The actions that pause and resume the chosen tenants."""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import Final

from django.contrib import messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.contrib.admin.utils import unquote
from django.core.exceptions import PermissionDenied, ValidationError
from django.db.models import QuerySet
from django.db.models.functions import Coalesce
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern, path
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import policy
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import require_options_hold
from tenantfair.admin.base.links import quoted_id, to_object_id
from tenantfair.admin.base.markup import scope_label
from tenantfair.admin.base.mixins import BoundedAdminMixin, batched_view, question_page
from tenantfair.admin.tenants.forms import change_text, override_text, to_tenant
from tenantfair.admin.tenants.listing import attach_inspections, inspection_of
from tenantfair.exceptions import InvalidOption, NotInitialized, StaleVersion, TenantMoved
from tenantfair.models import Partition
from tenantfair.runs.removal import RemovalResult, removal_step, remove_tenant
from tenantfair.tenants import TENANTLESS


def set_paused(
    page: BoundedAdminMixin[Partition], request: HttpRequest, queryset: QuerySet[Partition], *, paused: bool
) -> HttpResponse | None:
    """Pause or resume the chosen tenants. The button on a tenant's page leads back to that page."""
    _write(page, request, queryset, paused=paused)
    if "_continue" in request.POST and (tenant := queryset.first()):
        return HttpResponseRedirect(page.url("change", quoted_id(tenant.scope_key)))
    return None


def _write(
    page: BoundedAdminMixin[Partition], request: HttpRequest, queryset: QuerySet[Partition], *, paused: bool
) -> None:
    """Change each tenant that is not in that state yet, and say how many that were."""
    try:
        require_options_hold(current_alias())
    except ValidationError as error:
        page.message_user(request, error.messages[0], messages.ERROR)
        return
    if queryset.filter(moved_to__isnull=False).exists():
        page.message_user(
            request, _("Tenants that have moved to another database were left alone."), messages.WARNING
        )
    # While a move holds a tenant, the operator's pause is in own_pause.
    here = queryset.filter(moved_to__isnull=True).alias(is_paused=Coalesce("own_pause", "paused"))
    partitions = list(here.exclude(is_paused=paused).order_by("scope_key"))
    write = policy.pause if paused else policy.resume
    for partition in partitions:
        written = write(to_tenant(partition.scope_key), using=current_alias())
        page.log_change(request, partition, f"Paused: {not paused} -> {paused} (version {written.version})")
    number = len(partitions)
    if paused:
        text = ngettext("%d tenant was paused.", "%d tenants were paused.", number)
    else:
        text = ngettext("%d tenant was resumed.", "%d tenants were resumed.", number)
    page.message_user(request, text % number, messages.SUCCESS if number else messages.INFO)


VERSION_NAME = "expected_version"


def confirm_reset(
    page: BoundedAdminMixin[Partition], request: HttpRequest, queryset: QuerySet[Partition]
) -> HttpResponse:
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
                "hidden": [(VERSION_NAME, partition.partition_version)],
                "cells": [
                    scope_label(partition.scope_key),
                    override_text(partition.max_active),
                    inspection_of(partition).admitted_ready + inspection_of(partition).admitted_claimed,
                ],
                "left_alone": partition.max_active is None,
            }
            for partition in partitions
        ],
    )


def reset_scopes(
    page: BoundedAdminMixin[Partition], request: HttpRequest, queryset: QuerySet[Partition]
) -> None:
    """Reset the chosen scopes one by one; a failed one leaves the others alone and is counted."""
    shown = _shown_versions(request)
    counted: Counter[str] = Counter()
    for partition in queryset:
        expected = shown.get(partition.scope_key)
        if partition.max_active is None:
            counted["inherits"] += 1
            continue
        before = partition.max_active
        try:
            if expected is None:
                raise StaleVersion(0, partition.partition_version)
            written = policy.reset_override(
                to_tenant(partition.scope_key), expected_version=expected, using=current_alias()
            )
        except StaleVersion:
            counted["stale"] += 1
        except TenantMoved:
            counted["moved"] += 1
        except NotInitialized:
            counted["not_initialized"] += 1
        else:
            counted["reset"] += 1
            partition.max_active, partition.partition_version = written.cap, written.version
            page.log_change(request, partition, change_text(before, partition))
    _report(page, request, counted)


def _shown_versions(request: HttpRequest) -> dict[str, int]:
    """Return each scope's version from the confirmation page; both fields have the same order."""
    versions = request.POST.getlist(VERSION_NAME)
    scope_keys = request.POST.getlist(ACTION_CHECKBOX_NAME)
    return {
        scope_key: int(version)
        for scope_key, version in zip(scope_keys, versions, strict=False)
        if version.isascii() and version.isdecimal() and len(version) <= 18
    }


def _report(page: BoundedAdminMixin[Partition], request: HttpRequest, counted: Counter[str]) -> None:
    texts = {
        "reset": (
            messages.SUCCESS,
            ngettext("%d override was reset.", "%d overrides were reset.", counted["reset"]),
        ),
        "inherits": (
            messages.INFO,
            ngettext("%d tenant has no override.", "%d tenants have no override.", counted["inherits"]),
        ),
        "stale": (
            messages.WARNING,
            ngettext(
                "%d override was changed meanwhile and left alone.",
                "%d overrides were changed meanwhile and left alone.",
                counted["stale"],
            ),
        ),
        "moved": (
            messages.WARNING,
            ngettext(
                "%d tenant has moved to another database and was left alone.",
                "%d tenants have moved to another database and were left alone.",
                counted["moved"],
            ),
        ),
        "not_initialized": (
            messages.ERROR,
            ngettext(
                "%d override was left alone: the policy is not initialised.",
                "%d overrides were left alone: the policy is not initialised.",
                counted["not_initialized"],
            ),
        ),
    }
    for outcome, (level, text) in texts.items():
        if counted[outcome]:
            page.message_user(request, text % counted[outcome], level)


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
    tenant, name, using = scope_key or TENANTLESS, scope_label(scope_key), current_alias()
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
