"""The action that resets overrides: its confirmation page and its writes."""

from __future__ import annotations

from collections import Counter

from django.contrib import messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import policy
from tenantfair.admin.mixins import BoundedAdminMixin
from tenantfair.admin.object_ids import scope_label, to_object_id, to_tenant
from tenantfair.admin.partition_forms import change_text, override_text
from tenantfair.admin.partition_list import attach_inspections, inspection_of
from tenantfair.admin.shown import shown_database
from tenantfair.exceptions import NotInitialized, StaleVersion, TenantMoved
from tenantfair.models import Partition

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
                to_tenant(partition.scope_key), expected_version=expected, using=shown_database()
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
