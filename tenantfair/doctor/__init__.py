"""Checks a fairness domain for damage, and repairs derived data."""

from tenantfair.doctor.examination import Limits, Report, examine
from tenantfair.doctor.kinds import KINDS, Severity
from tenantfair.doctor.repair import Change, RepairBlocked, reinstall, repair

__all__ = [
    "KINDS",
    "Change",
    "Limits",
    "RepairBlocked",
    "Report",
    "Severity",
    "examine",
    "reinstall",
    "repair",
]
