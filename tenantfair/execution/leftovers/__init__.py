"""Ends what an attempt has started outside its own thread: processes, and other threads' connections."""

from __future__ import annotations

from tenantfair.execution.leftovers.attempts import ending, kill_all, stopper
from tenantfair.execution.leftovers.hooks import keeping_schema, watching

__all__ = ["ending", "keeping_schema", "kill_all", "stopper", "watching"]
