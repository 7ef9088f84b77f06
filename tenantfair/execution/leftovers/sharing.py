"""Tells what the program keeps for later runs from what only one attempt knows."""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import Iterable
from types import AsyncGeneratorType, CoroutineType, FrameType, GeneratorType, ModuleType
from typing import Final

# A search ends after this many objects, the nearest first. A Django project has a few hundred thousand.
_MOST_OBJECTS: Final = 2_000_000
# Their globals list all threads and processes, whether the program keeps them or not.
_BOOKKEEPERS: Final = sys.stdlib_module_names | {"tenantfair"}
# These lead to local variables, as the traceback of a logged error does.
_NOT_FOLLOWED: Final = (
    AsyncGeneratorType,
    CoroutineType,
    FrameType,
    GeneratorType,
    ModuleType,
    asyncio.AbstractEventLoop,
    asyncio.Future,
)


def kept_in_globals(objects: Iterable[object]) -> set[int]:
    """Return the `id()` of each of `objects` that a module's global leads to. None is ignored."""
    wanted = {id(each) for each in objects if each is not None}
    if not wanted:
        return set()
    seen: set[int] = set()
    level: list[object] = []
    for name, module in sys.modules.copy().items():
        # Not `vars()` or `isinstance()`, here and below: they would load lazy modules and objects.
        if issubclass(type(module), ModuleType):
            namespace = object.__getattribute__(module, "__dict__")
            seen.add(id(namespace))
            if name.partition(".")[0] not in _BOOKKEEPERS:
                level.append(namespace)
    while level and not wanted <= seen and len(seen) < _MOST_OBJECTS:
        members = list(filter(gc.is_tracked, gc.get_referents(*level)))
        by_id = dict(zip(map(id, members), members, strict=True))
        new = by_id.keys() - seen
        seen |= new
        level = [each for each in map(by_id.get, new) if not issubclass(type(each), _NOT_FOLLOWED)]
    return wanted & seen
