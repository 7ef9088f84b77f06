"""Says whose runs `get_result()` finds. Django's methods pass only an id on to the backend."""

from __future__ import annotations

from contextlib import AbstractContextManager
from contextvars import ContextVar
from enum import Enum
from typing import Final, TypeAlias

from tenantfair.compat import AnyTaskResult
from tenantfair.tenants import ALL_TENANTS, AllTenants, TenantKey, Tenantless
from tenantfair.utils.context_variables import override


class Current(Enum):
    """The type of `CURRENT`."""

    CURRENT = "current"


# The default of `tenant_id`. None is refused, as by the functions of `runs`.
CURRENT: Final = Current.CURRENT
ResultOwner: TypeAlias = TenantKey | Tenantless | AllTenants | Current

named_owner: Final = ContextVar[ResultOwner]("tenantfair_named_owner", default=CURRENT)


def results_of(owner: ResultOwner) -> AbstractContextManager[None]:
    """Let the block's `get_result()` calls find the runs of `owner`. `CURRENT` changes nothing."""
    return override(named_owner, named_owner.get() if owner is CURRENT else owner)


class RunResult(AnyTaskResult):
    """A `TaskResult` that can refresh itself whichever tenant is current."""

    __slots__ = ()

    def refresh(self) -> None:
        with results_of(ALL_TENANTS):
            super().refresh()

    async def arefresh(self) -> None:
        """See `refresh()`."""
        with results_of(ALL_TENANTS):
            await super().arefresh()
