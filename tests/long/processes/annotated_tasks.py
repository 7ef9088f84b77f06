"""A task for Python 3.14, whose annotation names what only a type checker imports."""

from typing import TYPE_CHECKING

from tenantfair.compat import task

if TYPE_CHECKING:
    from collections.abc import Sequence


@task
async def total(numbers: Sequence[int]) -> int:
    return sum(numbers)
