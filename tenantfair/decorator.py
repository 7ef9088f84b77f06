"""`tenantfair.task`: Django's `@task` with a tenant, options and types, the same on every version."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Literal,
    ParamSpec,
    Protocol,
    TypedDict,
    TypeVar,
    Unpack,
    overload,
)

from django.conf import global_settings, settings

from tenantfair import compat
from tenantfair.core.task_options import OPTION_NAMES, Backoff, ExceptionTypes, Seconds, UniqueKey
from tenantfair.tenant_task import TenantFunction, TenantTask, changed

if TYPE_CHECKING:
    from tenantfair.execution import RunContext

P = ParamSpec("P")
R = TypeVar("R")

if TYPE_CHECKING:

    class _ContextTask(TenantTask[P, R]):
        """A task with `takes_context`. Unlike an enqueue, a direct call passes the context."""

        def call(self, context: RunContext, /, *args: P.args, **kwargs: P.kwargs) -> R: ...  # type: ignore[override]
        async def acall(self, context: RunContext, /, *args: P.args, **kwargs: P.kwargs) -> R: ...  # type: ignore[override]


class TaskKeywords(TypedDict, total=False):
    """The keywords of `@task`: Django's, and those of `task_options()`."""

    priority: int
    queue_name: str
    backend: str
    tenant: TenantFunction
    retry_limit: int | None
    retry_on: ExceptionTypes | None
    retry_backoff: Backoff | None
    timeout: Seconds | None
    unique_key: Callable[..., UniqueKey | None] | None
    isolated: bool | None
    expires: Seconds | None
    debounce: Seconds | None
    serial_key: Callable[..., UniqueKey | None] | None
    on_end: compat.AnyTask | None
    send_at_once: bool | None


# In each pair of overloads, the first gives an `async def` task the type of its awaited result.
class _Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> TenantTask[P, R]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> TenantTask[P, R]: ...


class _ContextDecorator(Protocol):
    @overload
    def __call__(
        self, function: Callable[Concatenate[RunContext, P], Coroutine[Any, Any, R]], /
    ) -> _ContextTask[P, R]: ...
    @overload
    def __call__(self, function: Callable[Concatenate[RunContext, P], R], /) -> _ContextTask[P, R]: ...


@overload
def task(function: Callable[P, Coroutine[Any, Any, R]], /) -> TenantTask[P, R]: ...
@overload
def task(function: Callable[P, R], /) -> TenantTask[P, R]: ...
@overload
def task(*, takes_context: Literal[False] = False, **keywords: Unpack[TaskKeywords]) -> _Decorator: ...
@overload
def task(*, takes_context: Literal[True], **keywords: Unpack[TaskKeywords]) -> _ContextDecorator: ...
def task(function: Callable[..., Any] | None = None, /, **keywords: Any) -> Any:
    """Turn a function into a `django.tasks` task: `@task`, or `@task(retry_limit=5, timeout="1m")`.

    `tenant` is a function that takes the task's arguments, and returns the tenant of its run or None.
    With `takes_context=True`, its first argument is `context`, a `RunContext`. Raises `InvalidTask` for an
    option that cannot work, and `InvalidTaskBackend` in a project without the setting `TASKS`.
    """
    if function is None:
        return partial(task, **keywords)
    # Django 6.0 passes no extra keywords on, and another backend's task class does not know ours.
    options = {name: keywords.pop(name) for name in OPTION_NAMES if name in keywords}
    if callable(keywords.get("tenant")):
        options["tenant"] = keywords.pop("tenant")
    if getattr(settings, "TASKS", None) is getattr(global_settings, "TASKS", None):
        raise compat.InvalidTaskBackend(
            "TASKS is not set, so Django would run each task inside enqueue(). Add to settings:"
            ' TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}}'
        )
    return changed(compat.task(function, **keywords), checks_arguments=True, **options)
