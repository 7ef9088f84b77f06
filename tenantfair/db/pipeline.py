"""Decodes a statement's rows while the server flushes its commit.

The server holds rows back until the commit has ended, unless libpq's pipeline mode requests a flush. The
decoded result is returned only after the commit has succeeded (decision 0018).
"""

from __future__ import annotations

import re
import select
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar
from uuid import uuid4

from psycopg import Connection, Error, OperationalError, Pipeline, pq
from psycopg.adapt import PyFormat
from psycopg.pq import ExecStatus, Format, PipelineStatus

from tenantfair.db import internals

if TYPE_CHECKING:
    from psycopg.pq.abc import PGresult

__all__ = ["Reader", "Statement", "is_possible"]

T = TypeVar("T")
# Takes the names of the columns and the rows.
Reader = Callable[[Sequence[str], Sequence[tuple[Any, ...]]], T]

_PARAMETER: Final = re.compile(r"%\((\w+)\)s")
# Older releases of these versions of libpq lose count of the answers when a commit fails.
_SOUND_SINCE: Final = {14: 14_00_11, 15: 15_00_06, 16: 16_00_02}


def is_sound(libpq: int) -> bool:
    """Return whether this libpq version, from `psycopg.pq.version()`, reports failed commits correctly."""
    return libpq >= _SOUND_SINCE.get(libpq // 1_00_00, 14_00_00)


def is_supported() -> bool:
    """Return whether the driver, libpq and the system have all that `Statement` uses."""
    return (
        Pipeline.is_supported()
        and is_sound(pq.version())
        and hasattr(select, "poll")
        and internals.error_from_result is not None
        and all(
            hasattr(internals.Transformer, name) for name in ("dump_sequence", "set_pgresult", "load_rows")
        )
        and internals.libpq_has(
            *("prepare", "send_query_prepared", "flush", "is_busy", "consume_input", "get_result"),
            *("enter_pipeline_mode", "exit_pipeline_mode", "pipeline_sync", "send_flush_request"),
        )
    )


_IS_SUPPORTED: Final = is_supported()


def is_possible(session: Connection[Any]) -> bool:
    """Return whether `session` commits each statement by itself and lets it be prepared."""
    return _IS_SUPPORTED and session.autocommit and session.prepare_threshold is not None


class Statement:
    """One statement with named parameters, each with a cast, prepared in one session."""

    def __init__(self, session: Connection[Any], sql: str) -> None:
        self.session = session
        self._pgconn = session.pgconn
        self._transformer = internals.Transformer(session)
        self._columns: list[str] = []
        placeholders: dict[str, str] = {}
        text = _PARAMETER.sub(lambda name: placeholders.setdefault(name[1], f"${len(placeholders) + 1}"), sql)
        self._parameters = list(placeholders)
        self._formats = [PyFormat.TEXT] * len(placeholders)
        self._name = f"tenantfair_{uuid4().hex}".encode()
        answer = self._pgconn.prepare(self._name, text.encode())
        if answer.status != ExecStatus.COMMAND_OK:
            raise self._error(answer)

    def run(self, params: Mapping[str, Any], read: Reader[T]) -> T:
        """Run the statement and return `read`'s result for its rows, once they are committed.

        `read` must have no side effects, because the commit may fail. An interrupt or any other break in the
        exchange closes the session.
        """
        with self.session.lock:
            return self._exchange(params, read)

    def _exchange(self, params: Mapping[str, Any], read: Reader[T]) -> T:
        pgconn = self._pgconn
        try:
            pgconn.enter_pipeline_mode()
            self._send(params)
            pgconn.send_flush_request()
            pgconn.pipeline_sync()
            answer = self._next()
            try:
                if answer is not None and answer.status == ExecStatus.TUPLES_OK:
                    return read(*self._load(answer))
            finally:
                self._end(answer)
            raise OperationalError("the statement returned no rows")
        finally:
            if pgconn.pipeline_status != PipelineStatus.OFF:
                self.session.close()

    def _send(self, params: Mapping[str, Any]) -> None:
        values = self._transformer.dump_sequence([params[name] for name in self._parameters], self._formats)
        self._pgconn.send_query_prepared(self._name, values, result_format=Format.BINARY)

    def _next(self) -> PGresult | None:
        """Return the next result, releasing the GIL while waiting for it."""
        pgconn = self._pgconn
        while (unsent := pgconn.flush()) or pgconn.is_busy():
            ready = select.poll()
            ready.register(pgconn.socket, select.POLLIN | select.POLLOUT if unsent else select.POLLIN)
            ready.poll()
            pgconn.consume_input()
        return pgconn.get_result()

    def _load(self, answer: PGresult) -> tuple[Sequence[str], Sequence[tuple[Any, ...]]]:
        if not self._columns:
            self._columns = [(answer.fname(index) or b"").decode() for index in range(answer.nfields)]
        self._transformer.set_pgresult(answer)
        try:
            return self._columns, self._transformer.load_rows(0, answer.ntuples, tuple)
        finally:
            self._transformer.set_pgresult(None)

    def _end(self, result: PGresult | None) -> None:
        """Wait until the transaction of `result` has ended, and raise its first error."""
        failure = None
        while result is None or result.status != ExecStatus.PIPELINE_SYNC:
            if result is not None and result.status == ExecStatus.FATAL_ERROR:
                failure = failure or self._error(result)
            previous = result
            try:
                result = self._next()
            except OperationalError as error:
                raise failure or error from error
            if previous is None and result is None:
                raise failure or OperationalError("the server's answer has no end")
        self._pgconn.exit_pipeline_mode()
        if failure is not None:
            raise failure

    def _error(self, result: PGresult) -> Exception:
        error: Error = internals.error_from_result(result, encoding=self.session.info.encoding)
        # An error without a SQLSTATE is a connection error.
        return error if error.diag.sqlstate else OperationalError(str(error))
