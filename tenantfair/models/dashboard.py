"""The model behind the admin's dashboard."""

from __future__ import annotations

from django.utils.translation import gettext_lazy as _

from tenantfair.models.policy import Policy


class Dashboard(Policy):
    """Gives the dashboard its place in the admin's index and its own permission. It has no table."""

    class Meta:
        proxy = True
        verbose_name = _("dashboard")
        verbose_name_plural = _("dashboard")
        default_permissions = ("view",)
