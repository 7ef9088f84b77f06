"""Saves a tenant's form through `tenantfair.policy`, logs it, and tells the user what it means."""

from __future__ import annotations

import json
from typing import Any

from django.contrib import messages
from django.contrib.admin.models import ADDITION, CHANGE, LogEntry
from django.contrib.admin.options import IS_POPUP_VAR
from django.contrib.admin.templatetags.admin_urls import add_preserved_filters
from django.contrib.contenttypes.models import ContentType
from django.core.exceptions import PermissionDenied
from django.db import transaction
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import policy
from tenantfair.admin.base import names
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import changes_text
from tenantfair.admin.base.links import to_object_id
from tenantfair.admin.base.markup import id_label, scope_label
from tenantfair.admin.base.mixins import BoundedAdminMixin, CompareAndSetMixin
from tenantfair.admin.tenants.actions import tenant_url
from tenantfair.admin.tenants.forms import change_text, override_text
from tenantfair.admin.tenants.listing import attach_inspections, inspection_of
from tenantfair.core.display import printable, quoted
from tenantfair.core.values import queue_problem
from tenantfair.models import Partition
from tenantfair.policy import Inspection
from tenantfair.policy.similar import is_known


class TenantSavingMixin(CompareAndSetMixin[Partition], BoundedAdminMixin[Partition]):
    """Replaces the steps of Django's forms that would write the row or build a URL from its key."""

    def save_model(self, request: HttpRequest, obj: Partition, form: Any, change: bool) -> None:
        """Write the changes through `tenantfair.policy`, never by saving the row."""
        tenant, cap = obj.scope_key or None, form.cleaned_data["max_active"]
        version = form.cleaned_data["expected_version"]
        parent = form.cleaned_data["parent"] if change and "parent" in form.changed_options else None
        using = current_alias()
        # Check this before saving, because a parent counts as known once it has a member.
        new_parent = None if parent is None or is_known(parent, using=using) else parent
        with transaction.atomic(using=using):
            if change:
                # Save the options first: a change of parent must lock several partitions in key order.
                version = form.save_options(version)
            if "max_active" in form.changed_data and cap is None:
                version = policy.reset_override(tenant, expected_version=version, using=using).version
            elif "max_active" in form.changed_data:
                version = policy.put_override(tenant, cap, expected_version=version, using=using).version
            if not self.get_queryset(request).filter(pk=obj.scope_key).exists():
                raise PermissionDenied
        obj.max_active, obj.partition_version = cap, version
        attach_inspections([obj])
        self._say_saved(request, obj, form if change else None)
        if change and form.switch and (queue := form.switch.is_paused and form.switch.queue):
            self._warn_of_unknown_queue(request, queue)
        if new_parent is not None:
            text = _("The parent %s starts a new group.") % (names.named(new_parent) or quoted(new_parent))
            self.warn_with_near_matches(request, text, new_parent)

    def _warn_of_unknown_queue(self, request: HttpRequest, queue: str) -> None:
        if queue_problem(queue):
            text = _("No backend in TASKS has the queue %s, so its pause may hold nothing back.")
            self.message_user(request, text % quoted(queue), messages.WARNING)

    def warn_of_debt(self, request: HttpRequest, found: Inspection) -> None:
        """If the tenant is over a cap, warn that its admitted runs keep their slots."""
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
        for queue in found.queue_debt:
            text = _(
                "Tenant %(tenant)s: %(runs)d runs hold a slot in the queue %(queue)s and keep it. No other"
                " run starts there until the tenant is below its cap of %(cap)d."
            )
            counts = {"runs": found.admitted_by_queue[queue], "cap": found.queue_caps[queue]}
            labels = {"tenant": scope_label(found.scope_key), "queue": printable(queue)}
            self.message_user(request, text % (counts | labels), messages.WARNING)

    def construct_change_message(
        self, request: HttpRequest, form: Any, formsets: Any, add: bool = False
    ) -> Any:
        """Return the untranslated line for the log: every changed value before and after, and the version."""
        if add:
            return change_text(None, form.instance)
        changes = [
            f"{name.capitalize().replace('_', ' ')}: {form.initial[name]} -> {form.cleaned_data[name]}"
            for name in form.changed_options
        ]
        if switch := form.switch:
            where = "" if switch.queue is None else f" in {quoted(switch.queue)}"
            changes.append(f"Paused{where}: {form.pause.is_paused} -> {switch.is_paused}")
        if "max_active" in form.changed_data:
            return ", ".join([*changes, change_text(form.initial["max_active"], form.instance)])
        version = form.instance.partition_version
        return f"{', '.join(changes)} (version {version})" if changes else "No change."

    def log_addition(self, request: HttpRequest, obj: Partition, message: Any) -> LogEntry:
        return _log(request, obj, message, ADDITION)

    def log_change(self, request: HttpRequest, obj: Partition, message: Any) -> LogEntry:
        return _log(request, obj, message, CHANGE)

    def response_add(
        self, request: HttpRequest, obj: Partition, post_url_continue: str | None = None
    ) -> HttpResponse:
        if (key := obj.scope_key) and not is_known(key, using=current_alias()):
            text = _("No run has named the tenant %s, so this override limits nothing yet.")
            self.warn_with_near_matches(request, text % (names.named(key) or quoted(key)), key)
        if IS_POPUP_VAR in request.POST:
            return self._close_popup(request, obj)
        if "_addanother" in request.POST:
            return HttpResponseRedirect(request.get_full_path())
        return self._redirect(request, tenant_url(self, obj.scope_key))

    def response_change(self, request: HttpRequest, obj: Partition) -> HttpResponse:
        if IS_POPUP_VAR in request.POST:
            return self._close_popup(request, obj, action="change", new_value=obj.scope_key)
        if request.POST.keys() & {"_continue", "_enter", "_pause", "_resume", "resume_queue"}:
            return HttpResponseRedirect(request.get_full_path())
        if "_addanother" in request.POST:
            return self._redirect(request, self.url("add"))
        return self.response_post_save_change(request, obj)

    def _redirect(self, request: HttpRequest, url: str) -> HttpResponse:
        context: Any = {"preserved_filters": self.get_preserved_filters(request), "opts": self.opts}
        return HttpResponseRedirect(add_preserved_filters(context, url))

    def _close_popup(self, request: HttpRequest, obj: Partition, **change: str) -> HttpResponse:
        """Close the popup and pass the scope key to the form that opened it.

        Django's own response first builds an admin URL from the key, which fails for the empty key.
        """
        app = f"admin/{self.opts.app_label}"
        folders = (f"{app}/{self.opts.model_name}", app, "admin")
        templates = self.popup_response_template or [f"{folder}/popup_response.html" for folder in folders]
        chosen = json.dumps({"value": obj.scope_key, "obj": printable(str(obj)), **change})
        return TemplateResponse(request, templates, {"popup_response_data": chosen})

    def _say_saved(self, request: HttpRequest, obj: Partition, form: Any) -> None:
        """Say what `form` has changed. Without one, an override was added."""
        is_cap = form is None or "max_active" in form.changed_data
        texts = [_("the cap override is %s") % override_text(obj.max_active)] * is_cap
        texts += filter(None, [changes_text(form, form.changed_options), form.switch] if form else ())
        if texts:
            # The id does not come first, because Django capitalizes a message.
            values = {"tenant": scope_label(obj.scope_key), "changes": "; ".join(map(str, texts))}
            self.message_user(request, _("Tenant %(tenant)s: %(changes)s.") % values, messages.SUCCESS)
        else:
            self.message_user(request, _("Nothing was changed."), messages.INFO)
        self.warn_of_debt(request, inspection_of(obj))


def _log(request: HttpRequest, tenant: Partition, message: str, action_flag: int) -> LogEntry:
    """Log under the scope's object id, which is what Django's history page looks up."""
    return LogEntry.objects.create(
        user_id=str(request.user.pk),
        content_type_id=ContentType.objects.get_for_model(tenant, for_concrete_model=False).pk,
        object_id=to_object_id(tenant.scope_key),
        object_repr=id_label(tenant.scope_key)[:200],
        action_flag=action_flag,
        change_message=message,
    )
