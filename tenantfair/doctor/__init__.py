"""Checks a fairness domain for damage, and repairs derived data.

`examine` reads one consistent snapshot and changes nothing. `repair` corrects counts, missing partitions and
ring positions, identities, the policy row and lost wake-ups. `reinstall` recreates the functions and
triggers.
"""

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
