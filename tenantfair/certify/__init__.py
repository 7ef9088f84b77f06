"""A certificate: how long tenants really waited, against the bound.

`certify` records what the running workers claim for a while, removes the recording, and checks it by rules of
its own. A wait that the record does not cover from beginning to end is counted, and never passed.
"""

from __future__ import annotations

from tenantfair.certify import recorder, triggers
from tenantfair.certify.bound import Counts
from tenantfair.certify.errors import RecordingFailed, RecordingLeft, RecordingNotAllowed
from tenantfair.certify.recorder import Limits
from tenantfair.certify.replay import replay
from tenantfair.certify.report import Certificate
from tenantfair.certify.triggers import Left, Stop, Unstoppable
from tenantfair.certify.verdict import Reason, Rule, Violation, Window
from tenantfair.conf import get_settings

__all__ = [
    "Certificate",
    "Counts",
    "Left",
    "Limits",
    "Reason",
    "RecordingFailed",
    "RecordingLeft",
    "RecordingNotAllowed",
    "Rule",
    "Violation",
    "Window",
    "certify",
    "clean",
]


def certify(
    using: str | None = None, *, limits: Limits | None = None, failures: int = 0, stop: Stop | None = None
) -> Certificate:
    """Record claims and judge every wait among them.

    `failures` is how often in a row a waiting tenant may be passed because code outside of tenantfair holds
    locks on its rows. Raises what `recorder.make` raises.
    """
    alias = using or get_settings().database
    recording = recorder.make(alias, limits or Limits(), stop or Unstoppable())
    verdict = replay(recording.record, failures=failures)
    if recording.is_function_replaced:
        verdict.refuse(Reason.FUNCTION)
    return Certificate(
        database=alias,
        started_at=recording.started_at,
        seconds=recording.seconds,
        ended_by=recording.ended_by,
        calls=verdict.calls,
        rows=len(recording.record.rows),
        failures=failures,
        claim_function=recording.claim_function,
        windows=verdict.windows,
        ineligible=verdict.ineligible,
        violations=verdict.violations,
        peaks=verdict.peaks,
    )


def clean(using: str | None = None) -> Left | None:
    """Remove a left-over recording, or end one in progress, and return what was found.

    Raises `RecordingNotAllowed` and `RecordingLeft`.
    """
    alias = using or get_settings().database
    found = triggers.left(alias)
    if found:
        triggers.require_rights(alias)
        triggers.take_off(alias, Unstoppable())
    return found
