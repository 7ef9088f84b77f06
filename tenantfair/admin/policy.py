"""The policy: one page for the default cap, scan budget, pause and settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from django import forms
from django.contrib import admin, messages
from django.core.exceptions import PermissionDenied
from django.db import transaction
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from tenantfair import policy
from tenantfair.admin.base.access import Access
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import WholeNumberField, cap_field, changes_text, require_option_support
from tenantfair.admin.base.links import Links
from tenantfair.admin.base.mixins import BoundedAdminMixin, CompareAndSetMixin
from tenantfair.admin.base.pauses import pause_of
from tenantfair.admin.base.pausing import PauseForm
from tenantfair.admin.base.tenancy import has_tenants
from tenantfair.admin.base.theme import ThemedModelAdmin
from tenantfair.admin.base.versions import version_field
from tenantfair.admin.history import order_of_starts
from tenantfair.admin.tenants.listing import full_scopes
from tenantfair.conf.values import MAX_CAP
from tenantfair.core.display import printable
from tenantfair.models import MAX_SCAN_BUDGET, MIN_SCAN_BUDGET, AuditEntry, Partition, Policy

POLICY_ID: Final = "1"
FROM_SETTINGS: Final = (
    "order_of_starts",
    "configured_max_active",
    "share",
    "rate",
    "burst",
    "caps_in_queues",
    "rates_in_queues",
    "lease_seconds",
    "lease_recovery",
    "max_attempts",
)
_TECHNICAL: Final = ("scan_ring_position", "scan_laps", "policy_version", "initialized_at", "updated_at")


def _left_out(row: Policy | None) -> set[str]:
    """Return the fields that mean nothing in a project without tenants."""
    if has_tenants():
        return set()
    is_capped = row is not None and row.max_active not in (None, MAX_CAP)
    caps = () if is_capped else ("max_active", "configured_max_active")
    return {*caps, "order_of_starts", "share", "scan_budget", "scan_ring_position", "scan_laps"}


class PolicyForm(PauseForm, forms.ModelForm):  # type: ignore[type-arg]  # not subscriptable at run time
    """The values of the policy that can be changed at run time."""

    instance: Policy
    max_active = cap_field(
        gettext_lazy("Default cap"),
        gettext_lazy(
            "How many runs of one tenant may run at once, unless the tenant has an override. When the"
            " setting DEFAULT_MAX_ACTIVE_RUNS has changed, the next worker start writes it here; while it has"
            " not, the value here stays."
        ),
        required=True,
    )
    scan_budget = WholeNumberField(
        label=gettext_lazy("Scan budget"),
        help_text=gettext_lazy("How many tenants a worker looks at, at most, to find its next runs."),
        min_value=MIN_SCAN_BUDGET,
        max_value=MAX_SCAN_BUDGET,
    )
    pause_for = None  # type: ignore[assignment]  # this pause has no end
    expected_version = version_field()
    # The row's own version also changes with each queue's limit and pause.
    shown_values = forms.CharField(widget=forms.HiddenInput, required=False)

    class Meta:
        model = Policy
        fields = ("max_active", "scan_budget")

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.initial["expected_version"] = self.instance.policy_version
        self.initial["shown_values"] = f"{self.instance.max_active} {self.instance.scan_budget}"
        if not has_tenants():
            self.fields["max_active"].help_text = _("How many runs may run at once.")
        for name in _left_out(self.instance) & self.fields.keys() - self.data.keys():
            self.fields[name].disabled, self.fields[name].required = True, False

    @property
    def changed_values(self) -> list[str]:
        return [name for name in PolicyForm.Meta.fields if name in self.changed_data]

    def clean(self) -> dict[str, Any]:
        cleaned = super().clean()
        if self.switch:
            require_option_support(current_alias())
        if not self.errors:
            wanted = self._describe(cleaned)
            is_current = cleaned["shown_values"] == self.initial["shown_values"]
            stored = wanted if is_current else self._describe(self.initial)
            self.compare(pause_of(self.instance), stored=stored, wanted=wanted)
        return cleaned

    def _describe(self, values: Mapping[str, Any]) -> str:
        # A project without tenants leaves out the budget, and usually the cap.
        cap = values.get("max_active") or self.instance.max_active or "-"
        budget = values.get("scan_budget") or self.instance.scan_budget
        return _("default cap %(cap)s, scan budget %(budget)s") % {"cap": cap, "budget": budget}


class PolicyAdminMixin(CompareAndSetMixin[Policy], BoundedAdminMixin[Policy]):
    """The single policy row. Its list redirects to it."""

    form = PolicyForm
    change_form_template = "tenantfair/admin/policy_form.html"
    readonly_fields = (*FROM_SETTINGS, *_TECHNICAL)

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_change_permission(self, request: HttpRequest, obj: Policy | None = None) -> bool:
        """Return whether the user may change it. It holds for all tenants, so limited staff may not."""
        return super().has_change_permission(request, obj) and not Access(self.admin_site, request).is_limited

    def has_view_permission(self, request: HttpRequest, obj: Policy | None = None) -> bool:
        return super().has_view_permission(request, obj) or super().has_change_permission(request, obj)

    def key_of(self, object_id: str) -> int | None:
        return int(POLICY_ID) if object_id == POLICY_ID else None

    def get_fieldsets(self, request: HttpRequest, obj: Policy | None = None) -> Any:
        editable = ("expected_version", "shown_values") if self.has_change_permission(request, obj) else ()
        note = _("A worker start brings these into line with the settings.")
        fieldsets: list[tuple[Any, dict[str, Any]]] = [
            (None, {"fields": ("max_active", "scan_budget", *editable)}),
            (_("From the settings"), {"fields": FROM_SETTINGS, "description": note}),
            (_("Technical details"), {"fields": _TECHNICAL, "classes": ("collapse",)}),
        ]
        for _title, options in fieldsets:
            options["fields"] = [name for name in options["fields"] if name not in _left_out(obj)]
        return fieldsets

    def changelist_view(
        self, request: HttpRequest, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        """Redirect to the policy row, or say how to restore it if it is missing."""
        if not self.has_view_or_change_permission(request):
            raise PermissionDenied
        if self.get_queryset(request).filter(pk=POLICY_ID).exists():
            return HttpResponseRedirect(self.url("change", POLICY_ID))
        text = _("There is no policy row. A worker start puts it back, and so does `migrate`.")
        self.message_user(request, text, messages.WARNING)
        return super().changelist_view(request, extra_context)

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        links = Links(Access(self.admin_site, request))
        context = {
            "subtitle": None,
            "overview_url": links.named(Partition, "tenantfair_overview"),
            "history_url": links.page(AuditEntry),
        }
        return super().change_view(request, object_id, form_url, {**context, **(extra_context or {})})

    @admin.display(description=gettext_lazy("order of starts"))
    def order_of_starts(self, obj: Policy) -> str:
        return order_of_starts(obj.admission_mode)

    @admin.display(description=Policy._meta.get_field("queue_caps").verbose_name)
    def caps_in_queues(self, obj: Policy) -> str:
        return printable("; ".join(f"{queue}: {cap}" for queue, cap in obj.queue_caps.items())) or "-"

    @admin.display(description=Policy._meta.get_field("queue_rates").verbose_name)
    def rates_in_queues(self, obj: Policy) -> str:
        text, rates = _("%(rate)s in %(queue)s, burst %(burst)s"), obj.queue_rates.items()
        return (
            printable("; ".join(text % {"burst": 1, **rate, "queue": queue} for queue, rate in rates)) or "-"
        )

    def save_model(self, request: HttpRequest, obj: Policy, form: Any, change: bool) -> None:
        """Write the changes through `tenantfair.policy`, never by saving the row."""
        version = form.cleaned_data["expected_version"]
        using = current_alias()
        with transaction.atomic(using=using):
            if "max_active" in form.changed_data:
                version = policy.put_default(
                    form.cleaned_data["max_active"], expected_version=version, using=using
                ).version
            if "scan_budget" in form.changed_data:
                version = policy.put_scan_budget(
                    obj.scan_budget, expected_version=version, using=using
                ).version
            if form.switch:
                version = form.switch.apply(form.pause, version)
        obj.policy_version = version
        if "max_active" in form.changed_data and (over_cap := sum(full_scopes().values())):
            text = ngettext(
                "%d tenant is over its cap. Its running runs go on, and no other starts until it is below"
                " the cap.",
                "%d tenants are over their cap. Their running runs go on, and no others start until they"
                " are below the cap.",
                over_cap,
            )
            self.message_user(request, text % over_cap, messages.WARNING)
        pause = form.switch and f"{_('All tenants') if has_tenants() else _('All runs')}: {form.switch}"
        if changes := [text for text in (changes_text(form, form.changed_values), pause) if text]:
            self.message_user(request, _("Saved. %s.") % "; ".join(changes), messages.SUCCESS)
        else:
            self.message_user(request, _("Nothing was changed."), messages.INFO)

    def response_change(self, request: HttpRequest, obj: Policy) -> HttpResponse:
        """Leave out Django's message, because `save_model()` has said what changed."""
        if request.POST.keys() & {"_continue", "_enter", "_pause", "_resume"}:
            return HttpResponseRedirect(request.get_full_path())
        return self.response_post_save_change(request, obj)

    def construct_change_message(
        self, request: HttpRequest, form: Any, formsets: Any, add: bool = False
    ) -> Any:
        """Return the line for the log: every changed value before and after, and the version."""
        names = {"max_active": "Default cap", "scan_budget": "Scan budget"}
        changes = [f"{names[n]}: {form.initial[n]} -> {form.cleaned_data[n]}" for n in form.changed_values]
        changes += [f"Paused: {form.pause.is_paused} -> {form.switch.is_paused}"] if form.switch else []
        return f"{', '.join(changes)} (version {form.instance.policy_version})." if changes else "No change."


class PolicyAdmin(PolicyAdminMixin, ThemedModelAdmin):
    """The policy on the default admin site."""
