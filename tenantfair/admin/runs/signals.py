"""The form that sends a signal to a waiting run."""

from __future__ import annotations

import json
from typing import Any

from django import forms
from django.contrib import messages
from django.contrib.admin.utils import unquote
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair import frameworks, runs
from tenantfair.admin.base.access import record
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.links import shown_tenant
from tenantfair.admin.base.markup import code
from tenantfair.admin.base.mixins import BoundedAdminMixin
from tenantfair.exceptions import InvalidPayload, RunBusy, RunNotActive, RunNotFound
from tenantfair.models import Run

_PERMISSION = "tenantfair.signal_run"


class SignalForm(forms.Form):
    payload = forms.CharField(
        label=gettext_lazy("Payload"),
        help_text=gettext_lazy('JSON, such as {"approved": true} or "text". Leave it empty to send null.'),
        required=False,
        widget=forms.Textarea({"rows": 5}),
    )

    def clean_payload(self) -> Any:
        try:
            return json.loads(self.cleaned_data["payload"] or "null")
        except (ValueError, RecursionError):
            raise forms.ValidationError(_("This is not JSON. Put a text in double quotes.")) from None


def _awaits_signal(run: Run) -> bool:
    # Another framework's run waits for that framework, and its task could not read a signal.
    return run.awaits_signal and not frameworks.is_foreign(run.task_path)


def signal_url(page: BoundedAdminMixin[Run], request: HttpRequest, run: Run) -> str:
    """Return the URL of the form; empty if the run awaits no signal or the user may not send one."""
    is_possible = _awaits_signal(run) and request.user.has_perm(_PERMISSION)
    return page.url("signal", str(run.pk)) if is_possible else ""


def signal_view(page: BoundedAdminMixin[Run], request: HttpRequest, object_id: str) -> HttpResponse:
    """Show the form on GET. On POST send the signal, unless the run has stopped waiting."""
    if not request.user.has_perm(_PERMISSION):
        raise PermissionDenied
    run = page.get_object(request, unquote(object_id))
    run_url = page.url("change", str(run.pk))
    not_waiting = _("This run does not wait for a signal. Nothing was sent.")
    if not _awaits_signal(run):
        return page.redirect_with(request, not_waiting, messages.WARNING, run_url)
    form = SignalForm(request.POST if request.method == "POST" else None)
    if form.is_valid():
        try:
            runs.signal(
                run.run_id, form.cleaned_data["payload"], tenant_id=runs.ALL_TENANTS, using=current_alias()
            )
        except InvalidPayload as error:
            form.add_error("payload", _("This cannot be stored: %s") % error)
        except RunBusy:
            form.add_error("payload", _("Another session holds the run at this moment. Try again."))
        except (RunNotActive, RunNotFound):
            return page.redirect_with(request, not_waiting, messages.WARNING, run_url)
        else:
            page.log_change(request, run, "Signalled.")
            record("signal", run.scope_key, before={"task": run.task_path, "queue": run.queue_name})
            text = _("The signal was sent, and the run is due.")
            return page.redirect_with(request, text, messages.SUCCESS, run_url)
    context = {
        "title": _("Send a signal"),
        "question": _("The run will be due at once, and its task gets this payload."),
        "facts": [
            (_("task"), code(run.task_path)),
            (_("tenant"), shown_tenant(run.scope_key)),
            (_("run id"), run.run_id),
        ],
        "form": form,
        "button": _("Send the signal"),
        "back_url": run_url,
    }
    return page.render_page(request, "question.html", context)
