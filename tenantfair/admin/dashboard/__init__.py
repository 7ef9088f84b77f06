"""The dashboard: what is wrong now, the totals, the activity, and the tenants and runs that stand out."""

from tenantfair.admin.dashboard.page import DashboardAdmin, DashboardAdminMixin, render_dashboard

__all__ = ["DashboardAdmin", "DashboardAdminMixin", "render_dashboard"]
