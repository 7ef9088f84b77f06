"""The page of expired leases: what a reap would do, the reap itself, and the two switches that allow it."""

from __future__ import annotations

from typing import Any, ClassVar, Final
from uuid import UUID

from django import forms
from django.contrib import messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.core.exceptions import BadRequest, PermissionDenied, ValidationError
from django.db.models import QuerySet
from django.http import Http404, HttpRequest, HttpResponse
from django.urls import URLPattern, path
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from tenantfair import leases, policy
from tenantfair.admin.base.access import Access, acting_user, actor_of
from tenantfair.admin.base.counts import bounded_count
from tenantfair.admin.base.databases import current_alias, url_name
from tenantfair.admin.base.forms import values_text
from tenantfair.admin.base.links import Links, shown_tenant
from tenantfair.admin.base.markup import duration, link, short_id, task_name
from tenantfair.admin.base.mixins import ReadOnlyAdminMixin, is_confirmed
from tenantfair.admin.base.theme import STYLE_SHEETS, ThemedModelAdmin, checkbox
from tenantfair.admin.base.versions import locked_policy, require_unchanged, version_field, version_of
from tenantfair.core.display import printable
from tenantfair.leases.expired import WINDOW
from tenantfair.leases.reaping import backoff, refusal
from tenantfair.models import Lease, Policy, Run

LISTED: Final = 100

_COLUMNS: Final = (
    gettext_lazy("run"),
    gettext_lazy("tenant"),
    gettext_lazy("task"),
    gettext_lazy("worker"),
    gettext_lazy("attempt"),
    gettext_lazy("overdue"),
    gettext_lazy("reaping would"),
)
_REFUSALS: Final = {
    "domain_paused": gettext_lazy("Leases cannot be reaped while all tenants are paused."),
    "reaper_disabled": gettext_lazy("Leases cannot be reaped, because reaping is not allowed."),
    "dry_run_only": gettext_lazy("Leases cannot be reaped, because only dry runs are allowed."),
}


class GatesForm(forms.Form):
    """The arguments of `policy.put_reaper()`."""

    enabled = forms.BooleanField(label=gettext_lazy("Reaping allowed"), required=False, widget=checkbox())
    dry_run_only = forms.BooleanField(label=gettext_lazy("Dry runs only"), required=False, widget=checkbox())
    expected_version = version_field()


class LeaseAdminMixin(ReadOnlyAdminMixin[Lease]):
    """One page with the oldest expired leases. Staff limited to some tenants see and reap only theirs."""

    class Media:
        css: ClassVar = {"all": [*STYLE_SHEETS, "tenantfair/leases.css"]}

    def get_urls(self) -> list[URLPattern]:
        view = self.admin_site.admin_view(self.changelist_view)
        return [path("", view, name=url_name(self.model, "changelist"))]

    def get_queryset(self, request: HttpRequest) -> QuerySet[Lease]:
        queryset, access = super().get_queryset(request), Access(self.admin_site, request)
        return queryset.filter(pk__in=access.unhidden_runs.values("pk")) if access.is_limited else queryset

    def has_reap_permission(self, request: HttpRequest) -> bool:
        return bool(request.user.has_perm("tenantfair.reap_lease"))

    def has_gates_permission(self, request: HttpRequest) -> bool:
        """Return whether the user may change the policy on this site, and with it the gates."""
        site = self.admin_site
        return site.is_registered(Policy) and site.get_model_admin(Policy).has_change_permission(request)

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        if not self.has_view_permission(request):
            raise PermissionDenied
        visible = self.get_queryset(request)
        if request.method != "POST":
            return self._page(request, visible, extra_context or {})
        if request.POST.get("action") == "gates":
            return self._set_gates(request, visible)
        if request.POST.get("action") == "reap":
            return self._reap(request, visible)
        raise BadRequest("unknown action")

    def _page(self, request: HttpRequest, visible: QuerySet[Lease], extra: dict[str, Any]) -> HttpResponse:
        using = current_alias()
        stored = policy.get_default(using=using)
        reason = refusal(stored)
        count = leases.count_stale(WINDOW + 1, among=visible, using=using)
        gates = _gates(stored)
        context = {
            "title": _("Leases"),
            "policy": stored,
            "refusal": reason and _REFUSALS[reason],
            "columns": _COLUMNS,
            "rows": self._rows(request, leases.stale(LISTED, among=visible, using=using)),
            "expired": bounded_count(min(count, WINDOW), is_exact=count <= WINDOW),
            "checkbox_name": ACTION_CHECKBOX_NAME,
            "can_reap": reason is None and self.has_reap_permission(request),
            "gates": GatesForm(initial={**gates, "expected_version": version_of(gates)}),
            "can_set_gates": self.has_gates_permission(request),
            **extra,
        }
        return self.render_page(request, "leases.html", context)

    def _rows(self, request: HttpRequest, expired: list[leases.StaleLease]) -> list[dict[str, Any]]:
        links = Links(Access(self.admin_site, request))
        rows = []
        for lease in expired:
            run, pause = short_id(lease.run_id), backoff(lease)
            cells = (
                link(run, links.page(Run, query=f"q={lease.run_id}")),
                shown_tenant(lease.tenant_id or ""),
                task_name(lease.task_path),
                printable(lease.owner or "-"),
                _("%(attempt)d of %(most)d") % {"attempt": lease.attempts, "most": lease.max_attempts},
                duration(lease.overdue),
                _("poison it") if pause is None else _("retry it in %s") % duration(pause),
            )
            rows.append({"object_id": lease.run_id, "cells": cells})
        return rows

    def _reap(self, request: HttpRequest, visible: QuerySet[Lease]) -> HttpResponse:
        """Ask for a confirmation, and then reap those of the confirmed leases that are still expired."""
        if not self.has_reap_permission(request):
            raise PermissionDenied
        using = current_alias()
        is_whole_page = "listed" in request.POST and not is_confirmed(request)
        chosen = visible if is_whole_page else _ticked(request, visible)
        if is_confirmed(request):
            return self._report(request, leases.reap(actor_of(request), LISTED, among=chosen, using=using))
        if not (expired := leases.stale(LISTED, among=chosen, using=using)):
            return self.redirect_with(request, _("No expired lease is selected."), messages.WARNING)
        question = ngettext("Reap %d expired lease?", "Reap %d expired leases?", len(expired))
        return self.confirmation(
            request,
            action="reap",
            title=_("Reap expired leases"),
            question=question % len(expired),
            explanation=_(
                "A run that is retried starts again, even if its last attempt has already done its work. If"
                " that attempt is still running, its result is refused."
            ),
            columns=_COLUMNS,
            rows=self._rows(request, expired),
            possible=True,
        )

    def _report(self, request: HttpRequest, reaped: leases.ReapResult) -> HttpResponse:
        if reaped.reason is not None:
            return self.redirect_with(request, str(_REFUSALS[reaped.reason]), messages.ERROR)
        text = _("Reaped: %(retried)d to be retried, %(poisoned)d poisoned.") % {
            "retried": reaped.retried,
            "poisoned": reaped.dead_lettered,
        }
        if skipped := len(set(request.POST.getlist(ACTION_CHECKBOX_NAME))) - len(reaped.actions):
            text += " " + _("Left alone, because locked or no longer expired: %d.") % skipped
        return self.redirect_with(request, text, messages.WARNING if skipped else messages.SUCCESS)

    def _set_gates(self, request: HttpRequest, visible: QuerySet[Lease]) -> HttpResponse:
        if not self.has_gates_permission(request):
            raise PermissionDenied
        form = GatesForm(request.POST)
        if not form.is_valid():
            raise BadRequest("the policy's version is missing")
        wanted = {name: form.cleaned_data[name] for name in ("enabled", "dry_run_only")}
        try:
            with acting_user(request), locked_policy(current_alias()) as stored:
                now, asked = (
                    ", ".join(values_text(form, list(wanted), each)) for each in (_gates(stored), wanted)
                )
                require_unchanged(
                    form.cleaned_data["expected_version"],
                    version_of(_gates(stored)),
                    stored=now,
                    wanted=asked,
                )
                if wanted != _gates(stored):
                    policy.put_reaper(**wanted, using=current_alias())
        except ValidationError as error:
            form.add_error(None, error)
            return self._page(request, visible, {"gates": form})
        return self.redirect_with(request, _("The switches were saved."), messages.SUCCESS)


class LeaseAdmin(LeaseAdminMixin, ThemedModelAdmin):
    """The expired leases on the default admin site."""


def _gates(stored: policy.DefaultPolicy) -> dict[str, bool]:
    return {"enabled": stored.reaper_enabled, "dry_run_only": stored.reaper_dry_run_only}


def _ticked(request: HttpRequest, visible: QuerySet[Lease]) -> QuerySet[Lease]:
    """Return the runs that the request names, without those that are missing or hidden."""
    try:
        run_ids = set(map(UUID, request.POST.getlist(ACTION_CHECKBOX_NAME)))
    except ValueError:
        raise Http404 from None
    if len(run_ids) > LISTED:
        raise BadRequest("more leases than the page lists")
    return visible.filter(run_id__in=run_ids)
