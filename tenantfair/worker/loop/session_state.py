"""Tells whether later queries may rely on the session that a connection has now.

The server cannot list a session's custom settings, so the statements decide. Any that is not known to leave
the session as it was counts as a change.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final
from weakref import WeakSet

from tenantfair.execution.connections import in_transaction
from tenantfair.sql import is_packaged

# A SELECT of no table is taken to call a function for its effect, unless it has no parenthesis at all.
_PLAIN: Final = re.compile(
    r"""[\s(]*(
        (INSERT|UPDATE|DELETE|SAVEPOINT|RELEASE|ROLLBACK|SET\s+LOCAL)\b
        | (SELECT|WITH)\b ([^(]*+$ | .*?\bFROM\s+[\w".]++(?!\s*\())
    )""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)
_LASTING: Final = re.compile(
    r"set_config|advisory_lock|nextval|\bINTO\s+TEMP(ORARY)?\b|;\s*\S", re.IGNORECASE
)


def may_change_session(sql: object) -> bool:
    """Return whether a statement may leave something in its session that outlasts the transaction."""
    if not isinstance(sql, str):
        return True
    return not is_packaged(sql) and (not _PLAIN.match(sql) or _LASTING.search(sql) is not None)


class SessionState:
    """Watches one of Django's connection objects, which calls `before_connect` when it needs a session."""

    def __init__(self, connection: Any, before_connect: Callable[[], None]) -> None:
        self.connection = connection
        self._before_connect = before_connect
        self._cursors: WeakSet[Any] = WeakSet()
        self._is_changed = False
        connection.connect = partial(self._connect, connection.connect)
        connection._cursor = partial(self._cursor, connection._cursor)
        connection.execute_wrappers.insert(0, self._execute)

    @property
    def is_needed(self) -> bool:
        """Whether the session has a transaction, an open cursor, or perhaps a setting or a lock."""
        connection = self.connection
        return connection.connection is not None and (
            self._is_changed
            or in_transaction(connection)
            or connection.autocommit != connection.settings_dict["AUTOCOMMIT"]
            or any(not cursor.closed for cursor in self._cursors)
        )

    def _connect(self, connect: Callable[[], None]) -> None:
        self._before_connect()
        connect()
        # The receivers of `connection_created` will set the next session up in the same way.
        self._is_changed = False

    def _cursor(self, make: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        was_changed = self._is_changed and self.connection.connection is not None
        cursor = make(*args, **kwargs)
        # So will a backend that sets the search path for its cursors.
        self._is_changed = was_changed
        self._cursors.add(cursor.cursor)
        # Execute wrappers do not see this method.
        cursor.callproc = partial(self._callproc, cursor.cursor)
        return cursor

    def _callproc(self, cursor: Any, *args: Any, **kwargs: Any) -> Any:
        self._is_changed = True
        return self.connection.make_cursor(cursor).callproc(*args, **kwargs)

    def _execute(self, execute: Callable[..., Any], sql: object, *args: Any) -> Any:
        self._is_changed = self._is_changed or may_change_session(sql)
        return execute(sql, *args)
