"""The actions that pause and resume the chosen tenants."""

from __future__ import annotations

from django.contrib import messages
from django.core.exceptions import ValidationError
from django.db.models import QuerySet
from django.db.models.functions import Coalesce
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import policy
from tenantfair.admin.mixins import BoundedAdminMixin
from tenantfair.admin.object_ids import quoted_id, to_tenant
from tenantfair.admin.option_forms import require_options_hold
from tenantfair.admin.shown import shown_database
from tenantfair.models import Partition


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
        require_options_hold()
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
        written = write(to_tenant(partition.scope_key), using=shown_database())
        page.log_change(request, partition, f"Paused: {not paused} -> {paused} (version {written.version})")
    number = len(partitions)
    if paused:
        text = ngettext("%d tenant was paused.", "%d tenants were paused.", number)
    else:
        text = ngettext("%d tenant was resumed.", "%d tenants were resumed.", number)
    page.message_user(request, text % number, messages.SUCCESS if number else messages.INFO)
