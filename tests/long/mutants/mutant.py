"""A mutant, and the three kinds of code that it can change. No file is written."""

from __future__ import annotations

import ast
import inspect
import pkgutil
import re
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from itertools import product
from types import CodeType, FunctionType
from unittest.mock import patch

from tenantfair.sql import load, manifest, statement


class NotApplicable(Exception):
    """The code that a mutant changes has been edited, so the mutant needs an update."""


@dataclass(frozen=True)
class Change:
    """Replaces `old`, which must occur `times` times in the source of `target`. White space is ignored."""

    target: str
    old: str
    new: str
    times: int = 1

    def source(self) -> str:
        raise NotImplementedError

    def applied(self) -> AbstractContextManager[object]:
        """Return a context in which this process and its test database run the changed code."""
        raise NotImplementedError

    def changed_source(self) -> str:
        tokens = re.findall(r"\w+|\S", self.old)
        pattern = r"\s*".join(rf"\b{each}\b" if re.match(r"\w", each) else re.escape(each) for each in tokens)
        changed, found = re.subn(pattern, lambda _: self.new, self.source())
        if found != self.times:
            raise NotApplicable(f"{self.target} has {self.old!r} {found} times, not {self.times}")
        return changed


class SqlFunction(Change):
    """Changes the body of a function of `tenantfair.sql.manifest`."""

    def source(self) -> str:
        return manifest.functions()[self.target].body

    @contextmanager
    def applied(self) -> Iterator[None]:
        from tests.support import claims
        from tests.support.db import markers

        shipped, body = manifest.functions()[self.target], self.changed_source()
        changed = shipped._replace(body=body, definition=shipped.definition.replace(shipped.body, body))
        with (
            claims.connect() as session,
            markers.replaced(session, changed.definition),
            # A test that pauses this function installs its own copy, which it takes from the manifest.
            patch.dict(manifest.functions(), {self.target: changed}),
        ):
            yield


class SqlStatement(Change):
    """Changes a statement that Python loads from a file of its own."""

    def source(self) -> str:
        return load(self.target)

    @contextmanager
    def applied(self) -> Iterator[None]:
        changed = self.changed_source()

        def changing(loader: Callable[[str], str]) -> Callable[[str], str]:
            return lambda name: changed if name == self.target else loader(name)

        with ExitStack() as stack:
            for loader, (name, module) in product((load, statement), list(sys.modules.items())):
                is_user = getattr(module, "__dict__", {}).get(loader.__name__) is loader
                if is_user and name not in (__name__, load.__module__):
                    stack.enter_context(patch.object(module, loader.__name__, changing(loader)))
            yield


class PythonFunction(Change):
    """Changes a function, method or property, named by its dotted path.

    The source is matched as `ast.unparse()` prints it: without comments, and with single quotes.
    """

    def source(self) -> str:
        return ast.unparse(ast.parse(textwrap.dedent(inspect.getsource(self._function()))))

    @contextmanager
    def applied(self) -> Iterator[None]:
        # The code object is swapped, so that modules which imported the function by name see the change too.
        function = self._function()
        shipped = function.__code__
        constants = compile(self.changed_source(), f"<mutant of {self.target}>", "exec").co_consts
        (function.__code__,) = (
            each for each in constants if isinstance(each, CodeType) and each.co_name == shipped.co_name
        )
        try:
            yield
        finally:
            function.__code__ = shipped

    def _function(self) -> FunctionType:
        found = pkgutil.resolve_name(self.target)
        return inspect.unwrap(found.fget if isinstance(found, property) else found)


@dataclass(frozen=True)
class Mutant:
    """`change` breaks `rule`, and so `test` must fail. `test` is a node id below `tests/`."""

    name: str
    rule: str
    change: Change
    test: str
