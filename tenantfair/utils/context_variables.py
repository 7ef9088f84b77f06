"""Sets a context variable for a block, as its token can by itself from Python 3.14 on."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TypeVar

T = TypeVar("T")


@contextmanager
def override(variable: ContextVar[T], value: T) -> Iterator[None]:
    """Give `variable` this value in the block."""
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)
