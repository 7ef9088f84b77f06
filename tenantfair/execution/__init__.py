"""Turns a lease into an outcome: finds the task, calls it, and classifies the result."""

from __future__ import annotations

from tenantfair.execution.context import AttemptEnded, RunContext
from tenantfair.execution.control import TaskInterrupted
from tenantfair.execution.ended import Ended
from tenantfair.execution.execute import execute

__all__ = ["AttemptEnded", "Ended", "RunContext", "TaskInterrupted", "execute"]
