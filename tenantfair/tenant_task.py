"""Defines tasks: Django's `Task` and `@task`, with a tenant and with options.

`tenantfair` and `tenantfair.backend` export these names. Like those modules, this one imports no models.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields
from datetime import datetime, timedelta
from functools import cache, partial
from inspect import iscoroutinefunction
from typing import (
    TYPE_CHECKING,
    Any,
    ClassVar,
    Concatenate,
    Final,
    Literal,
    Never,
    ParamSpec,
    Protocol,
    Self,
    TypeAlias,
    TypedDict,
    TypeVar,
    Unpack,
    cast,
    overload,
)

from django.conf import global_settings, settings
from django.utils.module_loading import import_string

from tenantfair.compat import AnyTask, GenericTask, InvalidTask, InvalidTaskBackend, Task, TaskResult
from tenantfair.compat import task as plain_task
from tenantfair.core import values
from tenantfair.core.task_options import (
    OPTION_NAMES,
    Backoff,
    ExceptionTypes,
    Fixed,
    Seconds,
    TaskOptions,
    UniqueKey,
    require_arguments_fit,
    require_on_end_fits,
    revision_of,
    signature_of,
)
from tenantfair.current.run_metadata import merged
from tenantfair.current.task_results import CURRENT, ResultOwner, results_of
from tenantfair.exceptions import InvalidRun, InvalidTenant
from tenantfair.tenants import TENANTLESS, TenantKey, Tenantless, validate_tenant

if TYPE_CHECKING:
    import typing_extensions

    from tenantfair.execution import RunContext

    # With defaults, a bare `TenantTask` is a complete annotation. `typing` has them from Python 3.13 on.
    P = typing_extensions.ParamSpec("P", default=...)
    R = typing_extensions.TypeVar("R", default=Any)
else:
    P, R = ParamSpec("P"), TypeVar("R")
T = TypeVar("T", bound=AnyTask)

TenantFunction: TypeAlias = Callable[..., TenantKey | Tenantless | None]

# The options that `using()` sets for one call.
CALL_OPTIONS: Final = ("timeout", "retry_limit", "expires", "unique_key", "serial_key")
# The methods that people know from other queues.
_INSTEAD_OF: Final = {
    "apply_async": "using(...).enqueue(...)",
    "defer": "enqueue(...)",
    "delay": "enqueue(...)",
    "schedule": "using(run_after=...).enqueue(...)",
    "send": "enqueue(...)",
}


@dataclass(frozen=True, kw_only=True, eq=False)
class TenantTask(GenericTask[P, R]):
    """A task that may have a tenant and options. Neither counts when tasks are compared."""

    tenant: str | Tenantless | None = field(default=None, compare=False)
    # What `@task(tenant=...)` was given, if that is a function of the task's arguments.
    tenant_function: TenantFunction | None = field(default=None, repr=False)
    # Fields, because Django passes the extra keywords of `@task` to the constructor.
    retry_limit: int | None = field(default=None, repr=False)
    retry_on: ExceptionTypes | None = field(default=None, repr=False)
    retry_backoff: Backoff | None = field(default=None, repr=False)
    timeout: Seconds | None = field(default=None, repr=False)
    unique_key: Callable[..., UniqueKey | None] | None = field(default=None, repr=False)
    isolated: bool | None = field(default=None, repr=False)
    expires: Seconds | None = field(default=None, repr=False)
    debounce: Seconds | None = field(default=None, repr=False)
    serial_key: Callable[..., UniqueKey | None] | None = field(default=None, repr=False)
    on_end: AnyTask | None = field(default=None, repr=False)
    send_at_once: bool | None = field(default=None, repr=False)
    # Set by `using(timeout=)`: the run keeps that limit, even if the definition has the same one today.
    stores_timeout: bool | None = field(default=None, repr=False)
    # Set by `using(metadata=)`, as JSON text. A project's own task class may have a field `metadata`.
    run_metadata: str | None = field(default=None, repr=False)
    # How often `task_options()` has been applied. A task with fewer than its definition was replaced by that.
    options_revision: int | None = field(default=None, repr=False)
    # Set by `tenantfair.task`: `runs` refuses arguments that do not fit, even if the task has no options.
    checks_arguments: bool = field(default=False, repr=False)
    options: TaskOptions = field(init=False, repr=False)
    # The fields that are options. In a class from `_extended()`, others of these names may be the project's.
    _option_names: ClassVar[tuple[str, ...]] = OPTION_NAMES
    _is_extension: ClassVar[bool] = False

    def __post_init__(self) -> None:
        self._set_options()
        super().__post_init__()

    def _set_options(self) -> None:
        function: object = self.tenant
        if callable(function):
            if iscoroutinefunction(function):
                raise InvalidTask("tenant on a task is a synchronous function")
            object.__setattr__(self, "tenant_function", function)
            object.__setattr__(self, "tenant", None)
        given = {name: getattr(self, name) for name in self._option_names}
        object.__setattr__(self, "options", _validated(given))
        if self.options.debounce is not None and self.options.unique_key is None:
            raise InvalidTask("debounce needs unique_key, which says which enqueues share a call")
        if self.options.serial_key is not None and self.options.unique_key is not None:
            raise InvalidTask("a task with a serial_key cannot have a unique_key, which drops enqueues")
        if self.options.on_end is not None:
            try:
                require_on_end_fits(self, self.options.on_end)
            except TypeError as error:
                raise InvalidTask(f"the on_end task must take the task's arguments: {error}") from None

    def using(
        self,
        *,
        tenant: TenantKey | Tenantless | None = None,
        priority: int | None = None,
        queue_name: str | None = None,
        run_after: datetime | timedelta | str | None = None,
        backend: str | None = None,
        timeout: Seconds | None = None,
        retry_limit: int | None = None,
        expires: datetime | Seconds | None = None,
        unique_key: UniqueKey | None = None,
        serial_key: UniqueKey | None = None,
        metadata: Mapping[str, Any] | None = None,
        **others: Never,
    ) -> Self:
        """Return a copy for `tenant`, or with other defaults. None leaves a value as it is.

        From `timeout` to `serial_key`, they replace the task's options for the runs that the copy enqueues.
        The keys are values. `metadata` is merged over the task's, and raises `InvalidPayload` if it is bad.

        `others` are for the `using()` of a project's own task class.
        """
        changes: dict[str, Any] = {**others}
        if "tenant_id" in changes and not self._is_extension:
            raise InvalidTask("using() has no tenant_id: pass tenant")
        given = {"priority": priority, "queue_name": queue_name, "run_after": run_after, "backend": backend}
        changes |= {name: value for name, value in given.items() if value is not None}
        if isinstance(changes.get("run_after"), str):
            try:
                _, changes["run_after"] = values.due(changes["run_after"], what="run_after")
            except InvalidRun as error:
                raise InvalidTask(str(error)) from error
        options: dict[str, Any] = {}
        for name, value in zip(
            CALL_OPTIONS, (timeout, retry_limit, expires, unique_key, serial_key), strict=True
        ):
            if value is not None:
                (changes if self._is_projects(name) else options)[name] = value
        if metadata is not None and self._is_projects("metadata"):
            changes["metadata"] = metadata
        elif metadata is not None:
            options["run_metadata"] = merged(self.run_metadata, metadata)
        copy = super().using(**changes)
        if options:
            copy = changed(copy, **_as_fields(options))
        return cast("Self", copy if tenant is None else for_tenant(copy, tenant))

    def get_result(self, result_id: str, *, tenant_id: ResultOwner = CURRENT) -> TaskResult[P, R]:
        """Return the result of a run of `tenant_id`, or else of the task's tenant or the current one."""
        with results_of(self.tenant or CURRENT), results_of(tenant_id):
            return super().get_result(result_id)

    async def aget_result(self, result_id: str, *, tenant_id: ResultOwner = CURRENT) -> TaskResult[P, R]:
        """See `get_result()`."""
        with results_of(self.tenant or CURRENT), results_of(tenant_id):
            return await super().aget_result(result_id)

    def _is_projects(self, name: str) -> bool:
        """Return whether a project's own task class has a field or a keyword of `using()` by this name."""
        is_field = name not in self._option_names and hasattr(self, name)
        return self._is_extension and (is_field or name in signature_of(super().using).parameters)

    if not TYPE_CHECKING:  # a type checker would accept every attribute

        def __getattr__(self, name):
            try:
                return getattr(super(), "__getattr__", self.__getattribute__)(name)
            except AttributeError as error:
                if name not in _INSTEAD_OF:
                    raise
                remedy = f"{self.name}.{_INSTEAD_OF[name]}"
                raise AttributeError(f"{error}: call {remedy}") from None

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Task) and all(
            getattr(self, each.name) == getattr(other, each.name) for each in fields(Task)
        )

    __hash__ = Task.__hash__

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the task as its path and what differs from its definition, which may hold lambdas."""
        definition = _defined_at(self.module_path)
        defined = _arguments(definition)
        inherited = (*OPTION_NAMES, "stores_timeout", "tenant_function", "run_metadata")
        changes = {
            name: value
            for name, value in _arguments(self).items()
            if name not in ("func", "checks_arguments", "options_revision")
            and not (name in inherited and value is defined.get(name))
        }
        if revision_of(self) < revision_of(definition):  # with the definition's, it would count as a copy
            changes["options_revision"] = self.options_revision
        return _unpickle, (None if self._is_extension else type(self), self.module_path, changes)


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
    on_end: AnyTask | None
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

    - `retry_limit`: how often a failed attempt is retried before the run fails.
    - `retry_on`: the exception classes that are retried. Any other exception fails the run at once.
    - `retry_backoff`: the wait before the first retry, doubled for each later one up to an hour; or a
      function that takes the number of failures so far and returns the wait.
    - `timeout`: the time limit of one attempt.
    - `unique_key`: a function that takes the task's arguments and returns the run's unique key, or None.
    - `isolated`: whether each attempt runs alone in a process of its own.
    - `expires`: how long after its due time a run may still have its first start. Then it is cancelled.
    - `debounce`: how long a run with a unique key waits for more enqueues before it starts.
    - `serial_key`: a function like `unique_key`. A tenant's runs with one key run one at a time, in order.
    - `on_end`: a task that runs once after each end of a run, with the same tenant and arguments.
    - `send_at_once`: whether a run is committed by itself, so that it outlasts the caller's rollback.
    """
    if function is None:
        return partial(task, **keywords)
    # Django 6.0 passes no extra keywords on, and another backend's task class does not know ours.
    options = {name: keywords.pop(name) for name in OPTION_NAMES if name in keywords}
    if callable(keywords.get("tenant")):
        options["tenant"] = keywords.pop("tenant")
    if getattr(settings, "TASKS", None) is getattr(global_settings, "TASKS", None):
        raise InvalidTaskBackend(
            "TASKS is not set, so Django would run each task inside enqueue(). Add to settings:"
            ' TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend"}}'
        )
    return changed(plain_task(function, **keywords), checks_arguments=True, **options)


def for_tenant(task: Task[P, R], tenant: TenantKey | Tenantless) -> Task[P, R]:
    """Return `task` bound to a tenant: `for_tenant(task, "acme").enqueue(...)`.

    `runs.TENANTLESS` selects the tenantless scope. An invalid tenant id raises `InvalidTask`. That includes
    None and the empty string, so that a missing id never falls back to the current tenant.
    """
    if not issubclass(type(task), Task):
        raise InvalidTask(f"for_tenant() takes a Task, not a {type(task).__name__}: decorate it with @task")
    if tenant is not TENANTLESS:
        try:
            tenant = validate_tenant(tenant)
        except InvalidTenant as error:
            raise InvalidTask(str(error)) from error
    return changed(task, tenant=tenant)


def task_options(
    *,
    retry_limit: int | None = None,
    retry_on: ExceptionTypes | None = None,
    retry_backoff: Backoff | None = None,
    timeout: Seconds | None = None,
    unique_key: Callable[..., UniqueKey | None] | None = None,
    isolated: bool | None = None,
    expires: Seconds | None = None,
    debounce: Seconds | None = None,
    serial_key: Callable[..., UniqueKey | None] | None = None,
    on_end: AnyTask | None = None,
    send_at_once: bool | None = None,
) -> Callable[[T], T]:
    """Return a decorator that sets options on a task. It goes above `@task`.

    Durations are seconds, timedeltas or text such as "5m". `InvalidTask` names an option that cannot work.

    - `retry_limit`: how often a failed attempt is retried before the run fails.
    - `retry_on`: the exception classes that are retried. Any other exception fails the run at once.
    - `retry_backoff`: the wait before the first retry, doubled for each later one up to an hour; or a
      function that takes the number of failures so far and returns the wait.
    - `timeout`: the time limit of one attempt.
    - `unique_key`: a function that takes the task's arguments and returns the run's unique key, or None.
    - `isolated`: whether each attempt runs alone in a process of its own.
    - `expires`: how long after its due time a run may still have its first start. Then it is cancelled.
    - `debounce`: how long a run with a unique key waits for more enqueues before it starts.
    - `serial_key`: a function like `unique_key`. A tenant's runs with one key run one at a time, in order.
    - `on_end`: a task that runs once after each end of a run, with the same tenant and arguments.
    - `send_at_once`: whether a run is committed by itself, so that it outlasts the caller's rollback.
    """
    given = {
        "retry_limit": retry_limit,
        "retry_on": retry_on,
        "retry_backoff": retry_backoff,
        "timeout": timeout,
        "unique_key": unique_key,
        "isolated": isolated,
        "expires": expires,
        "debounce": debounce,
        "serial_key": serial_key,
        "on_end": on_end,
        "send_at_once": send_at_once,
    }
    _validated(given)

    def decorate(task: T) -> T:
        if not issubclass(type(task), Task):
            raise InvalidTask(f"task_options() takes a Task, not a {type(task).__name__}: put it above @task")
        options = {name: value for name, value in given.items() if value is not None}
        return changed(task, options_revision=revision_of(task) + 1, **options)

    return decorate


def _as_fields(options: dict[str, Any]) -> dict[str, Any]:
    """Return the task's fields for the options of one call."""
    try:
        fixed: dict[str, Any] = {
            name: Fixed(values.stored_key(options[name], name))
            for name in ("unique_key", "serial_key")
            if name in options
        }
        if isinstance(expires := values.unambiguous(options.get("expires"), what="expires"), datetime):
            fixed["expires"] = Fixed(values.moment(expires, what="expires"))
    except InvalidRun as error:
        raise InvalidTask(str(error)) from error
    return options | fixed | ({"stores_timeout": True} if "timeout" in options else {})


def _validated(given: dict[str, Any]) -> TaskOptions:
    try:
        options = TaskOptions.of(**given)
    except InvalidRun as error:
        raise InvalidTask(str(error)) from error
    if callable(options.retry_backoff):
        try:
            require_arguments_fit(options.retry_backoff, 1, ())
        except TypeError as error:
            raise InvalidTask(f"a retry_backoff function takes the number of failures: {error}") from None
    return options


def _arguments(task: AnyTask) -> dict[str, Any]:
    """Return the constructor's arguments for a copy of `task`."""
    return {each.name: getattr(task, each.name) for each in fields(task) if each.init}


def changed(task: T, **changes: Any) -> T:
    """Return a validated copy of any task as a `TenantTask`, with these fields changed."""
    cls: type = type(task)
    arguments = _arguments(task)
    if cls is Task:
        cls = TenantTask
    elif not isinstance(task, TenantTask):
        arguments.pop("options", None)  # the one name that cannot be shared
        cls = _extended(cls, tuple(name for name in OPTION_NAMES if name in changes or name not in arguments))
    return cast("T", cls(**arguments | changes))


@cache
def _extended(cls: type, option_names: tuple[str, ...]) -> type:
    """Return a `TenantTask` that also has the fields and methods of a project's own task class."""
    members = {"_option_names": option_names, "_is_extension": True, "__module__": cls.__module__}
    return dataclass(frozen=True, kw_only=True, eq=False)(type(cls.__name__, (TenantTask, cls), members))


def _unpickle(cls: type[TenantTask] | None, path: str, changes: dict[str, Any]) -> AnyTask:
    """Return the task at `path` with `changes`. A class from `_extended()` has no path, and is None here."""
    task = _defined_at(path)
    return changed(task, **changes) if cls is None else cls(**_arguments(task) | changes)


def _defined_at(path: str) -> AnyTask:
    with suppress(ImportError):
        if isinstance(task := import_string(path), Task):
            return task
    raise ValueError(f"a task is pickled as its path, and there is no Task at {path!r}")
