"""Checks a fairness domain for damage, and repairs derived data.

`examine` reads one consistent snapshot and changes nothing. `repair` corrects counts, missing partitions and
ring positions, identities, the policy row and lost wake-ups. `reinstall` recreates the functions and
triggers.
"""

from tenantfair.doctor.examination import Finding, Limits, Report, examine
from tenantfair.doctor.kinds import KINDS, Kind, Severity
from tenantfair.doctor.repair import Change, RepairBlocked, reinstall, repair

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
