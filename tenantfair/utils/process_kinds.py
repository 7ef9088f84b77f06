"""Tells a project in which of a worker's processes it is being loaded. Settings may import it."""

from __future__ import annotations

import os
from typing import Final, Literal, cast

Kind = Literal["worker", "task", "settler"]

# A child's kind, the descriptor of the connection to its parent, and the parent's process id.
VARIABLE: Final = "TENANTFAIR_PROCESS"

# A process that the project starts while it loads inherits the variable, but has another parent.
_kind, _, _parent = os.environ.get(VARIABLE, "::").split(":")
_own = cast("Kind", _kind) if _parent == str(os.getppid()) else None
_was_asked = False


def process_kind() -> Kind | None:
    """Return "worker", "task" or "settler" in a process that `tenantfair_worker` has started, else None."""
    global _was_asked  # noqa: PLW0603
    _was_asked = True
    return _own


def was_asked() -> bool:
    """Return whether the project has called `process_kind()`. Its setup may then suit only this kind."""
    return _was_asked


def become(kind: Kind) -> None:
    """Give a fork another kind than its parent has."""
    global _own  # noqa: PLW0603
    _own = kind
