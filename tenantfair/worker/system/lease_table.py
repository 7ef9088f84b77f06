"""The leases of a worker in shared memory, where other processes can read them while it is frozen or dead.

There is one table for each database. Whatever is done with a row is fenced by its run id and claim token, so
a stale or half written row has no effect.
"""

from __future__ import annotations

import mmap
import os
import struct
import sys
from typing import Final, NamedTuple
from uuid import UUID

_NUMBER: Final = struct.Struct("=d")
_IDS: Final = struct.Struct("=16s16s")
_STATE: Final = struct.Struct("=dq")
_ROW: Final = struct.Struct("=16s16sdq")
# The numbers before the rows: the times of the last renewal, of the last sign of life and of the loss of a
# running task's lease during a freeze, how many leases have had a thread, and whether settling is over.
RENEWED_AT, ALIVE_AT, LOST_AT, STARTS, IS_SETTLED, _ROWS = range(0, 6 * _NUMBER.size, _NUMBER.size)
# In place of a deadline: the lease has not had a thread; its task has ended or runs in another process.
UNSTARTED, ABSENT = -1.0, 0.0
# In place of a deadline: the worker knows that the lease is lost, and is stopping its task.
KNOWN_LOST: Final = sys.float_info.max
# A worker gives five signs of life a second. It is frozen after this long without one.
FROZEN_SECONDS: Final = 1.5
# For loading the project and settling a dead worker's runs. After that, the leases are left to expire.
SETTLING_SECONDS: Final = 60.0


class Row(NamedTuple):
    """One lease. `group` is the process group of its task, or 0 for the worker's own."""

    run_id: UUID
    token: UUID
    deadline: float
    group: int


class LeaseTable:
    """The table number `index` in a file, which is extended if necessary."""

    def __init__(self, descriptor: int, rows: int, index: int = 0) -> None:
        self.address = descriptor, rows, index
        used = _ROWS + rows * _ROW.size
        size = used + -used % mmap.ALLOCATIONGRANULARITY
        self.end = size * (index + 1)
        if os.fstat(descriptor).st_size < self.end:
            os.ftruncate(descriptor, self.end)
        self._memory = mmap.mmap(descriptor, used, offset=size * index)

    def __getitem__(self, field: int) -> float:
        return float(_NUMBER.unpack_from(self._memory, field)[0])

    def __setitem__(self, field: int, value: float) -> None:
        self._write(field, _NUMBER.pack(value))

    def write_row(self, row: int, run_id: bytes = b"", token: bytes = b"") -> None:
        """Put a lease into `row`, or clear it."""
        self._write(_ROWS + row * _ROW.size, _ROW.pack(run_id, token, UNSTARTED, 0))

    def write_state(self, row: int, deadline: float, group: int = 0) -> None:
        """Record the deadline of the task in `row`, which is infinite without a time limit."""
        self._write(_ROWS + row * _ROW.size + _IDS.size, _STATE.pack(deadline, group))

    def rows(self) -> list[Row]:
        return [
            Row(UUID(bytes=run_id), UUID(bytes=token), deadline, group)
            for run_id, token, deadline, group in _ROW.iter_unpack(self._memory[_ROWS:])
            if any(token)
        ]

    def running(self) -> list[Row]:
        """Return the leases whose tasks run in the worker's own process."""
        return [row for row in self.rows() if row.deadline > ABSENT]

    def _write(self, offset: int, data: bytes) -> None:
        # Not `pack_into()`, which first writes zeros that another process could read.
        self._memory[offset : offset + len(data)] = data
