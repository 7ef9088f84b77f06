"""Figures about the domain for dashboards, alerts and probes."""

from tenantfair.monitoring.activity import FailureGroup, Point, failure_groups, series

__all__ = ["FailureGroup", "Point", "failure_groups", "series"]
