"""The values that `TENANTFAIR["DEFAULTS"]` selects. Only `conf.py` reads them.

What a released version selects never changes. No table deletes runs or sets a time limit.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

_OF_0_6: Final[Mapping[str, object]] = {
    "DEFAULT_MAX_ACTIVE_RUNS": 100,
    "SHARE": "slots",
    "RESERVE": "auto",
    "RESERVE_PROCESS": True,
    "CONCURRENCY": 20,
    "CANCEL_GRACE": 60,
    "KEEP_PROGRESS": True,
    "THREADS_INHERIT_SCHEMA": True,
    "EVENT_LOOP_SYNC_CONNECTIONS": 20,
    "EARLY_RETRY_LOOP": True,
    "YIELD_NEEDS_NEW_STATE": True,
}
_OF_0_8: Final[Mapping[str, object]] = {**_OF_0_6, "RESERVE": "small"}
BY_VERSION: Final[Mapping[str, Mapping[str, object]]] = {
    "0.6": _OF_0_6,
    "0.8": _OF_0_8,
    "0.9": {**_OF_0_8, "WAIT_FOR_SCHEMA": True},
}

# A project without tenants does not get these. The cap would limit all its runs, and FIFO refuses a share.
FOR_TENANTS: Final = frozenset({"DEFAULT_MAX_ACTIVE_RUNS", "SHARE", "RESERVE", "RESERVE_PROCESS"})
