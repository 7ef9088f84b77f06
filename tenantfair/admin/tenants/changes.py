"""The actions that change the ticked tenants: their caps and their pauses."""

from __future__ import annotations

from collections import Counter
from itertools import zip_longest
from typing import Any, ClassVar

from django import forms
from django.contrib import messages
from django.core.exceptions import ValidationError
from django.db import transaction
from django.db.models import QuerySet
from django.http import HttpRequest, HttpResponse
from django.utils.html import format_html
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext, ngettext_lazy

from tenantfair import policy
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import cap_field, require_option_support
from tenantfair.admin.base.links import shown_tenant, to_object_id
from tenantfair.admin.base.markup import scope_label
from tenantfair.admin.base.mixins import is_confirmed
from tenantfair.admin.base.pauses import origin_text, pause_of
from tenantfair.admin.base.pausing import PauseForm, Switch
from tenantfair.admin.base.versions import require_unchanged, row_version, shown_version
from tenantfair.admin.tenants.actions import TenantAdmin
from tenantfair.admin.tenants.forms import (
    change_text,
    has_hidden_members,
    override_text,
    require_initialized,
)
from tenantfair.admin.tenants.listing import attach_inspections, inspection_of
from tenantfair.exceptions import StaleVersion, TenantMoved
from tenantfair.models import Partition

# Why tenants were left alone.
_LEFT_ALONE = {
    "unchanged": ngettext_lazy("%d tenant needed no change.", "%d tenants needed no change."),
    "longer": ngettext_lazy(
        "%d tenant has a longer pause. To shorten it, resume first.",
        "%d tenants have a longer pause. To shorten it, resume first.",
    ),
    "moved": ngettext_lazy(
        "%d tenant has moved to another database and was left alone.",
        "%d tenants have moved to another database and were left alone.",
    ),
    "shared": ngettext_lazy(
        "%d tenant has members that you cannot see, and was left alone.",
        "%d tenants have members that you cannot see, and were left alone.",
    ),
}


class _Change:
    """Changes each tenant separately, unless it has changed since the user saw it.

    The confirmation shows such tenants as they are now, and keeps what was typed.
    """

    action: ClassVar[str]
    title: ClassVar[Any]
    explanation: ClassVar[Any]
    done: ClassVar[Any]
    form_class: ClassVar[type[forms.Form]] = forms.Form
    # Whether the list's own button is enough, if the list has shown the tenants.
    is_direct: ClassVar[bool] = False

    def __init__(self, page: TenantAdmin, request: HttpRequest) -> None:
        self.page, self.request = page, request
        self.is_asked = self.is_direct or is_confirmed(request)
        # The chosen action stands for the control's button.
        self.form = self.form_class({**request.POST.dict(), "_pause": ""} if self.is_asked else None)

    def apply(self, queryset: QuerySet[Partition]) -> HttpResponse | None:
        """Do what the request asks, and return the confirmation if there is something left to confirm."""
        try:
            self.require_support()
        except ValidationError as error:
            self.page.message_user(self.request, error.messages[0], messages.ERROR)
            return None
        tenants = list(queryset.order_by("scope_key"))
        versions = [shown_version(self.request, to_object_id(tenant.scope_key)) for tenant in tenants]
        if not self.form.is_valid() or None in versions:
            # After a mistake in the form, the user has not confirmed what has changed meanwhile.
            return self._confirmation(tenants, versions if self.is_asked else [])
        outcomes, conflicts = Counter[str](), {}
        for tenant, shown in zip(tenants, versions, strict=True):
            try:
                outcomes[self._change(tenant, shown)] += 1
            except ValidationError as error:
                conflicts[tenant] = format_html("{}: {}", scope_label(tenant.scope_key), error.message)
        if outcomes["done"]:
            self.page.message_user(self.request, self.done % outcomes["done"], messages.SUCCESS)
        for outcome, text in _LEFT_ALONE.items():
            if outcomes[outcome]:
                level = messages.INFO if outcome == "unchanged" else messages.WARNING
                self.page.message_user(self.request, text % outcomes[outcome], level)
        return self._confirmation(list(conflicts), [], list(conflicts.values())) if conflicts else None

    def _change(self, tenant: Partition, shown: int | None) -> str:
        """Return "done" or a key of `_LEFT_ALONE`. Raises `ValidationError` for a conflict."""
        if has_hidden_members(tenant, self.page.get_queryset(self.request)):
            return "shared"
        while True:
            try:
                with transaction.atomic(current_alias()):
                    return self.write(tenant, shown)
            except TenantMoved:
                return "moved"
            except StaleVersion:
                if (fresh := Partition.objects.using(current_alias()).filter(pk=tenant.pk).first()) is None:
                    return "unchanged"
                vars(tenant).update(vars(fresh))

    def _confirmation(
        self, tenants: list[Partition], shown: list[Any], conflicts: Any = None
    ) -> HttpResponse:
        attach_inspections(tenants)
        question = ngettext("Change %d tenant?", "Change %d tenants?", len(tenants)) % len(tenants)
        return self.page.confirmation(
            self.request,
            action=self.action,
            title=self.title,
            question=question,
            explanation=self.explanation,
            conflicts=conflicts,
            form=self.form,
            possible=bool(tenants),
            columns=[_("tenant"), _("now"), _("slots in use")],
            rows=[
                {
                    "object_id": (object_id := to_object_id(tenant.scope_key)),
                    "version": row_version(
                        object_id, tenant.partition_version if version is None else version
                    ),
                    "cells": [
                        shown_tenant(tenant.scope_key),
                        self.stored(tenant),
                        inspection_of(tenant).admitted_ready + inspection_of(tenant).admitted_claimed,
                    ],
                }
                for tenant, version in zip_longest(tenants, shown)
            ],
        )

    def require_support(self) -> None:
        """Raise `ValidationError` if the database accepts no such change."""
        raise NotImplementedError

    def stored(self, tenant: Partition) -> str:
        """Return the tenant's present value in words."""
        raise NotImplementedError

    def write(self, tenant: Partition, shown: int | None) -> str:
        """Write the value unless the tenant has changed since the version `shown`. Return the outcome."""
        raise NotImplementedError


class ResetCap(_Change):
    """Makes tenants inherit the default cap."""

    action = "reset_overrides"
    title = gettext_lazy("Reset overrides")
    explanation = gettext_lazy(
        "No run is stopped. If a tenant uses more slots than its new cap allows, none of its other runs"
        " starts until it is below that cap."
    )
    done = ngettext_lazy("%d override was reset.", "%d overrides were reset.")

    def require_support(self) -> None:
        require_initialized()

    def stored(self, tenant: Partition) -> str:
        return override_text(tenant.max_active)

    def write(self, tenant: Partition, shown: int | None) -> str:
        tenant_id, before = tenant.scope_key or None, tenant.max_active
        if (cap := self.form.cleaned_data.get("cap")) == before:
            return "unchanged"
        require_unchanged(
            shown, tenant.partition_version, stored=self.stored(tenant), wanted=override_text(cap)
        )
        options: dict[str, Any] = {"expected_version": tenant.partition_version, "using": current_alias()}
        written = (
            policy.put_override(tenant_id, cap, **options)
            if cap
            else policy.reset_override(tenant_id, **options)
        )
        tenant.max_active, tenant.partition_version = written.cap, written.version
        self.page.log_change(self.request, tenant, change_text(before, tenant))
        return "done"


class _CapForm(forms.Form):
    cap = cap_field(gettext_lazy("Cap override"), "", required=True)


class SetCap(ResetCap):
    """Gives tenants the same override."""

    action = "set_overrides"
    title = gettext_lazy("Set a cap")
    done = ngettext_lazy("%d override was set.", "%d overrides were set.")
    form_class = _CapForm


class Resume(_Change):
    """Ends the tenants' own pauses."""

    action = "resume_scopes"
    title = gettext_lazy("Resume the chosen tenants")
    explanation = ""
    done = ngettext_lazy("%d tenant was resumed.", "%d tenants were resumed.")
    is_direct = True

    def require_support(self) -> None:
        require_option_support(current_alias())

    def stored(self, tenant: Partition) -> str:
        pause, access = pause_of(tenant), Access(self.page.admin_site, self.request)
        return f"{pause.text}. {origin_text(access, pause.origin, is_of_tenant=True)}".removesuffix(". ")

    def write(self, tenant: Partition, shown: int | None) -> str:
        switch = getattr(self.form, "switch", Switch(is_paused=False))
        pause = pause_of(tenant, with_origin=switch.is_paused)
        try:
            if not switch.is_needed(pause, shown):
                return "unchanged"
        except ValidationError as error:
            if error.code != "longer":
                raise
            return "longer"
        version = switch.apply(pause, pause.version)
        text = f"Paused: {pause.is_paused} -> {switch.is_paused} (version {version})"
        self.page.log_change(self.request, tenant, text)
        return "done"


class Pause(Resume):
    """Pauses tenants, or prolongs their pauses."""

    action = "pause_scopes"
    title = gettext_lazy("Pause the chosen tenants")
    done = ngettext_lazy("%d tenant was paused.", "%d tenants were paused.")
    form_class = PauseForm
