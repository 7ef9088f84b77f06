"""Measures how long tenants waited, and compares that with the fairness bound.

`certify` records what the running workers claim for a while, removes the recording, and checks it with its
own copy of the rules. A wait that the record does not cover from start to end is counted, but never passes.
"""

from __future__ import annotations

from tenantfair import databases
from tenantfair.certify import recorder
from tenantfair.certify.errors import RecordingFailed, RecordingLeft, RecordingNotAllowed
from tenantfair.certify.recorder import Left, Limits, Stop, Unstoppable
from tenantfair.certify.replay import replay
from tenantfair.certify.verdict import Certificate, Counts, Reason, Rule, Violation, Window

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
    locks on its rows. Raises the errors of `recorder.record_claims()`.
    """
    database = databases.default(using)
    recording = recorder.record_claims(database, limits or Limits(), stop or Unstoppable())
    verdict = replay(recording.record, failures=failures)
    if recording.is_function_replaced:
        verdict.refuse(Reason.FUNCTION)
    return Certificate(
        database=database.alias,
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
    """Remove a left-over recording, or end one in progress, and return it. Returns None if there is none.

    Raises `RecordingNotAllowed` and `RecordingLeft`.
    """
    database = databases.default(using)
    leftover = recorder.leftover(database)
    if leftover:
        recorder.require_rights(database)
        recorder.remove_recording(database, Unstoppable())
    return leftover
