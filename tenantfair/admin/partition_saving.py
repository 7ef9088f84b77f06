"""Saves a tenant's form: the writes, the admin's log, the messages and the page that follows."""

from __future__ import annotations

import json
from typing import Any

from django.contrib import messages
from django.contrib.admin.models import LogEntry
from django.contrib.admin.options import IS_POPUP_VAR
from django.contrib.admin.templatetags.admin_urls import add_preserved_filters
from django.core.exceptions import PermissionDenied
from django.db import transaction
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import policy
from tenantfair.admin.mixins import BoundedAdminMixin
from tenantfair.admin.object_ids import quoted_id, scope_label, to_object_id, to_tenant
from tenantfair.admin.partition_forms import change_text, override_text
from tenantfair.admin.partition_list import attach_inspections, inspection_of
from tenantfair.admin.shown import shown_database
from tenantfair.core.display import printable, quoted
from tenantfair.models import Partition
from tenantfair.policy import Inspection
from tenantfair.policy.similar import is_known


class PartitionSaving(BoundedAdminMixin[Partition]):
    """The part of `PartitionAdminMixin` that handles a valid form."""

    def save_model(self, request: HttpRequest, obj: Partition, form: Any, change: bool) -> None:
        """Write the changes through `tenantfair.policy`, never by saving the row."""
        tenant, cap = to_tenant(obj.scope_key), form.cleaned_data["max_active"]
        version = form.cleaned_data["expected_version"]
        parent = form.cleaned_data["parent"] if change and "parent" in form.changed_options else None
        using = shown_database()
        # Asked first: a parent with a member counts as known.
        new_parent = None if parent is None or is_known(parent, using=using) else parent
        with transaction.atomic(using=using):
            if change:
                # First, because a change of the parent locks several partitions in the order of their keys.
                version = form.save_options(version)
            if "max_active" in form.changed_data and cap is None:
                version = policy.reset_override(tenant, expected_version=version, using=using).version
            elif "max_active" in form.changed_data:
                version = policy.put_override(tenant, cap, expected_version=version, using=using).version
            if not self.get_queryset(request).filter(pk=obj.scope_key).exists():
                raise PermissionDenied
        obj.max_active, obj.partition_version = cap, version
        attach_inspections([obj])
        if change and form.changed_options:
            self.message_user(request, _("The scheduling options were saved."), messages.SUCCESS)
        if new_parent is not None:
            text = _("The parent %s starts a new group.") % quoted(new_parent)
            self.warn_with_near_matches(request, text, new_parent)

    def warn_of_debt(self, request: HttpRequest, found: Inspection) -> None:
        """Warn that a cap below the admitted count stops no run."""
        if found.debt and found.cap is not None:
            holding = found.cap + found.debt
            text = ngettext(
                "Tenant %(tenant)s: %(runs)d run holds a slot and keeps it. No other run starts until the"
                " tenant is below its cap of %(cap)d.",
                "Tenant %(tenant)s: %(runs)d runs hold a slot and keep it. No other run starts until the"
                " tenant is below its cap of %(cap)d.",
                holding,
            )
            values = {"tenant": scope_label(found.scope_key), "runs": holding, "cap": found.cap}
            self.message_user(request, text % values, messages.WARNING)

    def warn_of_unknown_tenant(self, request: HttpRequest, scope_key: str) -> None:
        """Warn if no run has named the tenant, and suggest similar ones that this person may see."""
        if not scope_key or is_known(scope_key, using=shown_database()):
            return
        text = _("No run has named the tenant %s, so this override limits nothing yet.") % quoted(scope_key)
        self.warn_with_near_matches(request, text, scope_key)

    def construct_change_message(
        self, request: HttpRequest, form: Any, formsets: Any, add: bool = False
    ) -> Any:
        """Return the line for the log: every changed value before and after, and the version."""
        if add:
            return change_text(None, form.instance)
        options = ", ".join(
            f"{name.capitalize()}: {form.initial[name]} -> {form.cleaned_data[name]}"
            for name in form.changed_options
        )
        if "max_active" in form.changed_data:
            return ", ".join(filter(None, [options, change_text(form.initial["max_active"], form.instance)]))
        return f"{options} (version {form.instance.partition_version})" if options else "No change."

    def log_addition(self, request: HttpRequest, obj: Partition, message: Any) -> LogEntry:
        return self.log_scope(request, obj, message, added=True)

    def log_change(self, request: HttpRequest, obj: Partition, message: Any) -> LogEntry:
        return self.log_scope(request, obj, message)

    def log_scope(
        self, request: HttpRequest, obj: Partition, message: str, *, added: bool = False
    ) -> LogEntry:
        """Log under the scope's object id, by which the history page finds it."""
        return self.log(
            request,
            obj,
            message,
            object_id=to_object_id(obj.scope_key),
            label=scope_label(obj.scope_key),
            added=added,
        )

    def response_add(
        self, request: HttpRequest, obj: Partition, post_url_continue: str | None = None
    ) -> HttpResponse:
        self._say_saved(request, obj)
        self.warn_of_unknown_tenant(request, obj.scope_key)
        if IS_POPUP_VAR in request.POST:
            return self._close_popup(request, obj)
        if "_addanother" in request.POST:
            return HttpResponseRedirect(request.get_full_path())
        return self._redirect(request, self.url("change", quoted_id(obj.scope_key)))

    def response_change(self, request: HttpRequest, obj: Partition) -> HttpResponse:
        self._say_saved(request, obj)
        if IS_POPUP_VAR in request.POST:
            return self._close_popup(request, obj, action="change", new_value=obj.scope_key)
        if "_continue" in request.POST:
            return HttpResponseRedirect(request.get_full_path())
        if "_addanother" in request.POST:
            return self._redirect(request, self.url("add"))
        return self.response_post_save_change(request, obj)

    def _redirect(self, request: HttpRequest, url: str) -> HttpResponse:
        context: dict[str, Any] = {
            "preserved_filters": self.get_preserved_filters(request),
            "opts": self.opts,
        }
        return HttpResponseRedirect(add_preserved_filters(context, url))

    def _close_popup(self, request: HttpRequest, obj: Partition, **change: str) -> HttpResponse:
        """Close the window and hand the scope to the form that opened it.

        Django's own answer makes an admin URL of the key first, and the tenantless scope's key is empty.
        """
        folder = f"admin/{self.opts.app_label}"
        return TemplateResponse(
            request,
            self.popup_response_template
            or [
                f"{folder}/{self.opts.model_name}/popup_response.html",
                f"{folder}/popup_response.html",
                "admin/popup_response.html",
            ],
            {
                "popup_response_data": json.dumps(
                    {"value": obj.scope_key, "obj": printable(str(obj)), **change}
                )
            },
        )

    def _say_saved(self, request: HttpRequest, obj: Partition) -> None:
        self.message_user(
            request,
            _("Tenant %(tenant)s: the cap override is %(cap)s.")
            % {"tenant": scope_label(obj.scope_key), "cap": override_text(obj.max_active)},
            messages.SUCCESS,
        )
        self.warn_of_debt(request, inspection_of(obj))
