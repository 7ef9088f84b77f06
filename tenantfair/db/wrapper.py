"""Replaces methods of Django's connection objects. No other code does, and no class is changed."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Final
from weakref import WeakSet

from django.db import Error

from tenantfair.db.transactions import in_transaction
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
    """Return whether a statement may leave something in its session that outlasts the transaction.

    The server cannot list custom settings. So any statement counts that is not known to leave nothing.
    """
    if not isinstance(sql, str):
        return True
    return not is_packaged(sql) and (not _PLAIN.match(sql) or _LASTING.search(sql) is not None)


class Wrapper:
    """Lets the worker choose the sessions of one connection object, and see how they are used."""

    def __init__(self, connection: Any) -> None:
        self.connection, connection._tenantfair_wrapper = connection, self
        # It is given the backend's own `get_new_connection()` and that method's argument.
        self.open_session: Callable[[Callable[..., Any], dict[str, Any]], Any] | None = None
        self.before_close: Callable[[Any], None] | None = None
        # After `watch()`, it is called with the lock when a query or a transaction begins.
        self.on_use: Callable[[], None] = lambda: None
        self.lock = threading.RLock()
        # A session that was closed in a transaction. It stays in place until the thread has seen an error.
        self.cut_session: Any = None
        self._cursors: WeakSet[Any] | None = None
        self._is_changed = False
        self._replace(get_new_connection=self._get_new_connection, _close=self._close)

    @classmethod
    def of(cls, connection: Any) -> Wrapper:
        """Return the wrapper of `connection`, which gets one if it has none."""
        return vars(connection).get("_tenantfair_wrapper") or cls(connection)

    def watch(self) -> None:
        """Follow the cursors, statements and transactions from now on."""
        if self._cursors is None:
            self._cursors = WeakSet()
            self._replace(
                connect=self._connect, _cursor=self._cursor, set_autocommit=self._use, close=self._use
            )
            # The watch can begin inside `_cursor()`, while that connects.
            self._replace(create_cursor=partial(self._create_cursor, self._cursors))
            self.connection.execute_wrappers.insert(0, self._execute)

    @property
    def is_in_transaction(self) -> bool:
        """Whether a transaction is open, or `atomic()` is opening one."""
        is_opening = self.connection.settings_dict["AUTOCOMMIT"] and not self.connection.autocommit
        return bool(is_opening or in_transaction(self.connection))

    @property
    def has_open_cursor(self) -> bool:
        """Whether a cursor may still be read."""
        return any(not getattr(cursor, "closed", False) for cursor in self._cursors or ())

    @property
    def is_needed(self) -> bool:
        """Whether later queries may rely on the session: for a transaction, a cursor, a setting or a lock."""
        is_switched = self.connection.autocommit != self.connection.settings_dict["AUTOCOMMIT"]
        return self.connection.connection is not None and (
            self._is_changed or is_switched or self.is_in_transaction or self.has_open_cursor
        )

    @property
    def _was_cut(self) -> bool:
        return self.cut_session is not None and self.connection.connection is self.cut_session

    def _replace(self, **methods: Callable[..., Any]) -> None:
        for name, method in methods.items():
            setattr(self.connection, name, partial(method, getattr(self.connection, name)))

    def _get_new_connection(self, connect: Callable[..., Any], conn_params: dict[str, Any]) -> Any:
        return self.open_session(connect, conn_params) if self.open_session else connect(conn_params)

    def _close(self, close: Callable[[], None]) -> None:
        if self._was_cut:  # it must not go back to its pool a second time
            self.connection.connection = None
            return
        if self.before_close:
            self.before_close(self.connection)
        close()

    def _use(self, method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        with self.lock:
            self.on_use()
            try:
                return method(*args, **kwargs)
            except Error:
                if self._was_cut and not self.connection.in_atomic_block:
                    self.connection.connection = None
                raise

    def _connect(self, connect: Callable[[], None]) -> None:
        connect()
        # The receivers of `connection_created` will set the next session up in the same way.
        self._is_changed = False

    def _create_cursor(
        self, cursors: WeakSet[Any], make: Callable[..., Any], *args: Any, **kwargs: Any
    ) -> Any:
        with self.lock:
            cursors.add(cursor := make(*args, **kwargs))
            return cursor

    def _cursor(self, make: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        was_changed = self._is_changed and self.connection.connection is not None
        cursor = self._use(make, *args, **kwargs)
        # A backend that sets the search path for its cursors will do so in the next session too.
        self._is_changed = was_changed
        # Execute wrappers do not see this method.
        cursor.callproc = partial(self._callproc, cursor.cursor)
        return cursor

    def _callproc(self, cursor: Any, *args: Any, **kwargs: Any) -> Any:
        self._is_changed = True
        return self.connection.make_cursor(cursor).callproc(*args, **kwargs)

    def _execute(self, execute: Callable[..., Any], sql: object, *args: Any) -> Any:
        with self.lock:
            self.on_use()
        self._is_changed = self._is_changed or may_change_session(sql)
        return execute(sql, *args)
