"""Checks a fairness domain for damage, and repairs derived data.

`examine` reads one consistent snapshot and changes nothing. `repair` corrects counts, missing partitions and
ring positions, identities, the policy row and lost wake-ups. `reinstall` recreates the functions and
triggers.
"""

from tenantfair.doctor.examine import Limits, examine
from tenantfair.doctor.kinds import KINDS, Kind, Severity
from tenantfair.doctor.reinstall import reinstall
from tenantfair.doctor.repair import Change, RepairBlocked, repair
from tenantfair.doctor.report import Finding, Report

__all__ = [
    "KINDS",
    "Change",
    "Finding",
    "Kind",
    "Limits",
    "RepairBlocked",
    "Report",
    "Severity",
    "examine",
    "reinstall",
    "repair",
]
