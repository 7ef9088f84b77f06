"""Turns a lease into an outcome: finds the task, calls it, and classifies the result."""

from __future__ import annotations

from tenantfair.execution.context import (
    AttemptEnded,
    LeaseMonitor,
    RunContext,
)
from tenantfair.execution.control import TaskInterrupted
from tenantfair.execution.ended import Ended
from tenantfair.execution.execute import execute
from tenantfair.execution.resolve import UnknownTask

__all__ = [
    "AttemptEnded",
    "Ended",
    "LeaseMonitor",
    "RunContext",
    "TaskInterrupted",
    "UnknownTask",
    "execute",
]
