"""The `django.tasks` backend, which stores runs in the project's own PostgreSQL.

A run's tenant is the one named by `using()`, else the one current by `tenant()`, else what the option
`tenant` returns. A run without any is refused, unless the task that enqueues it has no tenant either.

`@task` imports this module, possibly before Django's app registry is ready: from an `apps.py`, or in the
child of a process pool. So the modules that import models are imported by the methods that need them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass, fields
from datetime import datetime, timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, ParamSpec, TypeVar, cast

from django.apps import apps
from django.conf import settings as django_settings
from django.core import checks
from django.db import InternalError
from django.db.transaction import TransactionManagementError
from django.utils.functional import classproperty
from django.utils.module_loading import import_string

from tenantfair.compat import (
    AnyTask,
    AnyTaskResult,
    BaseTaskBackend,
    InvalidTask,
    InvalidTaskBackend,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultMismatch,
    TaskResultStatus,
    copy_task,
    signals,
    task_backends,
)
from tenantfair.conf import get_settings
from tenantfair.conf.values import WITHOUT_TENANT
from tenantfair.core import payloads
from tenantfair.core.task_options import MAX_RETRY_LIMIT, options_of, require_arguments_fit, takes_keyword
from tenantfair.core.task_paths import UnknownTask
from tenantfair.core.values import require_listed_queue, supports_priorities, task_priority
from tenantfair.current.task_results import CURRENT, ResultOwner, RunResult, named_owner, results_of
from tenantfair.db.tenant_schemas import public_schema, tenant_connection
from tenantfair.db.transactions import has_broken_transaction
from tenantfair.exceptions import InvalidPayload, InvalidRun, InvalidTenant, RunNotFound
from tenantfair.tenant_task import CALL_OPTIONS, TenantTask, for_tenant, task_options
from tenantfair.tenants import (
    TENANTLESS,
    TenantKey,
    Tenantless,
    chosen_tenant,
    current_tenant,
    is_in_tenantless_block,
    is_tenantless_task,
    run_tenant,
    tenant_text,
    unless_refused,
)
from tenantfair.utils.quantities import is_integer, shown
from tenantfair.utils.spelling import unknown_keys

__all__ = ["Options", "TenantFairBackend", "TenantTask", "for_tenant", "task_options"]

if TYPE_CHECKING:
    from tenantfair.runs.new import Enqueued, NewRun, RunDefaults
    from tenantfair.runs.reading.owners import Owner

P = ParamSpec("P")
R = TypeVar("R")

USE_SCHEMAS: Final = 'Set its "BACKEND" to "tenantfair.contrib.django_tenants.DjangoTenantsBackend".'
_TAKEN_BY_USING: Final = (
    "tenant",
    "tenant_id",
    "priority",
    "queue_name",
    "run_after",
    "backend",
    "metadata",
    *CALL_OPTIONS,
)

# The django-tenants tenant that the connection had when the running task started.
_schema_at_start: ContextVar[object] = ContextVar("tenantfair_schema_at_start", default=None)


@dataclass(frozen=True, kw_only=True, slots=True)
class Options:
    """The validated OPTIONS of one entry of TASKS."""

    tenant: Callable[[], TenantKey | Tenantless | None] | None = None
    retry_limit: int | None = None
    database: str | None = None

    @classmethod
    def of(cls, raw: Mapping[str, Any], alias: str) -> Options:
        """Validate OPTIONS. Raises `InvalidTaskBackend`, which names the invalid one."""
        where = f"TASKS[{alias!r}]['OPTIONS']"
        if not isinstance(raw, Mapping):
            raise InvalidTaskBackend(f"{where} must be a mapping, not {shown(raw)}")
        if unknown := unknown_keys(raw, [each.name for each in fields(cls)]):
            raise InvalidTaskBackend(f"{where}: {unknown}")
        tenant, limit, database = raw.get("tenant"), raw.get("retry_limit"), raw.get("database")
        if isinstance(tenant, str):
            try:
                tenant = import_string(tenant)
            except ImportError as error:
                raise InvalidTaskBackend(f"{where}['tenant'] cannot be imported: {error}") from error
        if tenant is not None and not callable(tenant):
            raise InvalidTaskBackend(
                f"{where}['tenant'] must be a callable or its dotted path, not {shown(tenant)}"
            )
        if limit is not None and not is_integer(limit, 0, MAX_RETRY_LIMIT):
            raise InvalidTaskBackend(
                f"{where}['retry_limit'] must be an integer in 0..{MAX_RETRY_LIMIT}, not {shown(limit)}"
            )
        if database is not None and not (isinstance(database, str) and database in django_settings.DATABASES):
            raise InvalidTaskBackend(
                f"{where}['database'] must name a key of DATABASES, not {shown(database)}"
            )
        # int(), because the driver would send an Enum member's name.
        return cls(tenant=tenant, retry_limit=None if limit is None else int(limit), database=database)


class TenantFairBackend(BaseTaskBackend):
    """Enqueues runs in the caller's transaction and reads their results."""

    task_class = TenantTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True

    @classproperty
    def supports_priority(cls) -> bool:
        """True unless the engine is FIFO. A priority orders the due runs of one tenant."""
        return supports_priorities()

    def validate_task(self, task: AnyTask) -> None:
        """Validate a task as Django does. `run_after` may also be a timedelta, counted from the enqueue."""
        queue: object = task.queue_name
        if not isinstance(queue, str):
            raise InvalidTask(f"queue_name is a string, not {shown(queue)}")
        try:
            task_priority(task)
            require_listed_queue(queue, self.queues, self.alias)
        except InvalidRun as error:
            raise InvalidTask(str(error)) from error
        run_after: object = task.run_after
        if not isinstance(run_after, datetime | timedelta | None):
            raise InvalidTask(f"run_after is a datetime or a timedelta, not {shown(run_after)}")
        if isinstance(run_after, timedelta):
            task = copy_task(task, run_after=None)
        super().validate_task(task)

    def enqueue(self, task: Task[P, R], args: Iterable[Any], kwargs: Mapping[str, Any]) -> TaskResult[P, R]:
        """Create a run of `task`; others see it if and only if the caller's transaction commits.

        Raises `InvalidTask` for a missing or bad tenant, or a task that no worker could find, `TypeError`
        or `InvalidPayload` for arguments that cannot be stored or do not fit, and `BacklogFull` at the
        tenant's quota. Nothing is written then. `task_enqueued` is sent at once, in the caller's transaction.
        If the task's unique key is taken, the result is that of the run which has it, and no signal is sent.
        """
        from tenantfair import runs
        from tenantfair.execution.results import change, from_view
        from tenantfair.runs.new import NewRun

        self.validate_task(task)
        result = self._queued(task, list(args), dict(kwargs))
        _require_fit(task, len(result.args), tuple(result.kwargs))
        try:
            tenant = self._tenant_of(task, result.args, result.kwargs)
            run_id, enqueued_at, is_new = self._create(
                NewRun(
                    task=task,
                    args=result.args,
                    kwargs=result.kwargs,
                    tenant_id=tenant,
                    retry_limit=self._checked.retry_limit if options_of(task).retry_limit is None else None,
                )
            )
        except (InvalidRun, InvalidTenant) as error:
            raise InvalidTask(str(error)) from error
        change(result, id=str(run_id), enqueued_at=enqueued_at)
        if not is_new:
            # The run may have been pruned meanwhile, or sent at once from a broken transaction.
            with suppress(RunNotFound, TransactionManagementError, InternalError):
                view = runs.get(run_id, tenant_id=runs.ALL_TENANTS, using=self._checked.database)
                return cast("TaskResult[P, R]", from_view(task, view))
            return result
        self._announce(result, None if tenant is TENANTLESS else tenant_text(tenant))
        return result

    def get_result(self, result_id: str, *, tenant_id: ResultOwner = CURRENT) -> AnyTaskResult:
        """Return the result of a run of `tenant_id`, or else of the current tenant if there is one.

        Raises `TaskResultDoesNotExist` for any other id, and `TaskResultMismatch` for an unknown task.
        """
        from tenantfair import runs
        from tenantfair.execution.resolve import resolve
        from tenantfair.execution.results import from_view

        try:
            view = runs.get(result_id, tenant_id=self._owner(tenant_id), using=self._checked.database)
        except (InvalidRun, RunNotFound) as error:
            raise TaskResultDoesNotExist(result_id) from error
        try:
            task = resolve(view.task_path, view.backend)
        except UnknownTask as error:
            raise TaskResultMismatch(error.reason) from error
        return from_view(task, view)

    async def aget_result(self, result_id: str, *, tenant_id: ResultOwner = CURRENT) -> AnyTaskResult:
        """See `get_result()`."""
        with results_of(tenant_id):
            return await super().aget_result(result_id)

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        """Return what is wrong with this backend's settings, without asking the database."""
        if not apps.is_installed("tenantfair"):
            hint = 'Add "tenantfair" to INSTALLED_APPS, then run `manage.py migrate`.'
            return [checks.Error("the app is not installed", hint=hint, obj=self.alias, id="tenantfair.E103")]
        try:
            Options.of(self.options, self.alias)
        except InvalidTaskBackend as error:
            return [checks.Error(str(error), obj=self.alias, id="tenantfair.E101")]
        return []

    def default_tenant(self) -> TenantKey | Tenantless | None:
        """Return the tenant of a run whose task is not bound to one, or None."""
        tenant = chosen_tenant() or self._entered_schema() or current_tenant()
        if tenant is None and self._checked.tenant is not None:
            return self._checked.tenant()
        return tenant

    def attempt_context(self, tenant_id: str | None) -> AbstractContextManager[None]:
        """Return the context manager that a worker enters around an attempt and its signals."""
        if self.options.get("tenant") is not None and (connection := tenant_connection()) is not None:
            _schema_at_start.set(connection.tenant)
        return nullcontext()

    def call_task(self, task: AnyTask, args: list[Any], kwargs: dict[str, Any]) -> Any:
        """Call the task's function for a worker and return its result."""
        return task.call(*args, **kwargs)

    @cached_property
    def _needs_thread(self) -> bool:
        """Whether the two methods above do anything, so that even a coroutine's attempt needs one thread."""
        return (
            type(self).attempt_context is not TenantFairBackend.attempt_context
            or type(self).call_task is not TenantFairBackend.call_task
            or (self.options.get("tenant") is not None and tenant_connection() is not None)
        )

    @property
    def _knows_schemas(self) -> bool:
        """Whether it enters a run's schema of django-tenants, or the project has a way of its own."""
        return self._needs_thread or type(self).default_tenant is not TenantFairBackend.default_tenant

    @cached_property
    def run_defaults(self) -> RunDefaults:
        """The OPTIONS that apply to every run of this backend, also when `runs.enqueue()` creates it."""
        from tenantfair.runs.new import RunDefaults

        return RunDefaults(
            database=self._checked.database,
            retry_limit=self._checked.retry_limit,
            tenant=self._unnamed_tenant,
        )

    @cached_property
    def _checked(self) -> Options:
        return Options.of(self.options, self.alias)

    def _create(self, new: NewRun) -> Enqueued:
        from tenantfair.runs.enqueuing.creating import create

        return create(new, using=self._checked.database)

    def _announce(self, result: AnyTaskResult, tenant_id: str | None) -> None:
        """Send `task_enqueued`. A receiver's error is raised: it may have broken the caller's transaction."""
        from tenantfair.runs.notifying import hooks

        with run_tenant(tenant_id):
            if hooks.may_call(lambda: {"run_id": result.id, "task": result.task.module_path}):
                signals.task_enqueued.send(type(self), task_result=result)

    def _owner(self, tenant_id: ResultOwner) -> Owner:
        """Return the tenant whose runs a call of `get_result()` finds."""
        from tenantfair.runs.reading.owners import current_owner

        owner = named_owner.get() if tenant_id is CURRENT else tenant_id
        return current_owner(self.alias) if owner is CURRENT else owner

    def _unnamed_tenant(self) -> TenantKey | Tenantless | None:
        # Around `default_tenant()`, because subclasses override that.
        return TENANTLESS if is_in_tenantless_block() else unless_refused(self.default_tenant())

    def _tenant_of(self, task: AnyTask, args: list[Any], kwargs: dict[str, Any]) -> TenantKey | Tenantless:
        """Return the tenant of a new run. Raises `InvalidTask` if one is required and there is none."""
        from tenantfair.runs.new import tenant_by_arguments

        tenant = getattr(task, "tenant", None)
        if tenant is None:
            tenant = tenant_by_arguments(task, args, kwargs)
        if tenant is None:
            tenant = self._unnamed_tenant()
        if tenant is not None and tenant != "":
            return tenant
        if get_settings().has_tenants and not is_tenantless_task():
            raise InvalidTask(
                f"no tenant for {task.module_path}: name one by .using(tenant=key) or `with tenant(key):`,"
                f" or name a callable in OPTIONS['tenant']. {WITHOUT_TENANT}"
            )
        return TENANTLESS

    def _entered_schema(self) -> str | Tenantless | None:
        """Return the django-tenants schema that the running task has entered, if OPTIONS["tenant"] names it.

        Where that callable makes the schema the tenant, `schema_context()` overrides the run's tenant.
        """
        at_start = _schema_at_start.get()
        if at_start is None or self._checked.tenant is None or tenant_connection().tenant is at_start:
            return None
        schema: str = tenant_connection().schema_name
        try:
            answer = self._checked.tenant()
        except Exception as error:  # a callable that was written for requests need not work in a task
            if has_broken_transaction(error):
                raise
            return None
        if answer is TENANTLESS and schema == public_schema():
            return TENANTLESS
        return schema if answer == schema else None

    def _queued(self, task: Task[P, R], args: list[Any], kwargs: dict[str, Any]) -> TaskResult[P, R]:
        """Return the result of a run that is not stored yet. Raises `TypeError` as the framework does."""
        try:
            # The framework copies the arguments whole, however large they are.
            payloads.require_bounded(args, what="args")
            payloads.require_bounded(kwargs, what="kwargs")
            result: Any = RunResult(
                task=task,
                id="",
                status=TaskResultStatus.READY,
                enqueued_at=None,
                started_at=None,
                finished_at=None,
                last_attempted_at=None,
                args=args,
                kwargs=kwargs,
                backend=self.alias,
                errors=[],
                worker_ids=[],
            )
        except InvalidPayload:
            raise
        except TypeError as error:
            raise TypeError(f"{error} in the arguments of {task.name}(). {payloads.USE_JSON}") from error
        except RecursionError:
            raise InvalidPayload("the arguments are nested too deep") from None
        except ValueError as error:
            # For example, bytes that are not UTF-8.
            raise InvalidPayload(f"the arguments are not JSON: {error}") from error
        return cast("TaskResult[P, R]", result)


def schema_problem() -> str | None:
    """Return a sentence if the project uses django-tenants, and a backend would run every task in public."""
    if tenant_connection() is None:
        return None
    knows: dict[str, bool] = {}
    for alias in task_backends:
        with suppress(Exception):  # other checks report it
            if isinstance(backend := task_backends[alias], TenantFairBackend):
                knows[alias] = backend._knows_schemas
    if ignoring := [alias for alias in knows if not knows[alias]]:
        return f"TASKS[{ignoring[0]!r}] would run every task in the public schema"
    if not knows and get_settings().frameworks:
        return "without an entry of TASKS that uses tenantfair, the tasks would run in the public schema"
    return None


def _require_fit(task: AnyTask, positional: int, names: tuple[str, ...]) -> None:
    """Raise `TypeError` unless the arguments fit the task. It names a keyword that `using()` would take."""
    try:
        require_arguments_fit(task.func, task.takes_context + positional, names)
    except TypeError as error:
        for name in names:
            if name in _TAKEN_BY_USING and not takes_keyword(task.func, name):
                raise TypeError(f"{error}. Write {task.name}.using({name}=...).enqueue(...)") from None
        raise
