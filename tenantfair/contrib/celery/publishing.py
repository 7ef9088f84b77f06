"""Turns a task message into a run, in the caller's transaction."""

from __future__ import annotations

from contextlib import nullcontext, suppress
from dataclasses import replace
from typing import Final
from uuid import UUID

from kombu.exceptions import KombuError

from tenantfair import runs
from tenantfair.backend import TenantFairBackend
from tenantfair.conf import get_settings
from tenantfair.contrib.celery import canvas, current, options, revoking
from tenantfair.contrib.celery.messages import OWN_TASKS, PREFIX, Message
from tenantfair.contrib.celery.tasks import CeleryTask, task_named
from tenantfair.core import payloads
from tenantfair.core.values import supports_priorities
from tenantfair.exceptions import RunExists, RunNotActive, RunNotFound
from tenantfair.models import Run
from tenantfair.run_ids import new_run_id
from tenantfair.runs.enqueuing import create
from tenantfair.runs.new import run_defaults
from tenantfair.tenants import TENANTLESS, TenantKey, Tenantless, current_tenant

_HIGHEST_PRIORITY: Final = 100


def publish(message: Message) -> None:
    """Create the run of `message`. It raises what `runs.enqueue()` raises."""
    attempt = current.attempt.get()
    if attempt is not None and attempt.message.task_id == message.task_id:
        attempt.next_message = message
        return
    if attempt is not None and message.task_id not in attempt.sent:
        attempt.sent.add(message.task_id)
        message = replace(message, sender=attempt.sender)
    if (held := current.held.get()) is not None:
        held.append(message)
        return
    insert(message, new_run(message))
    if attempt is not None and message.nesting > attempt.message.nesting:
        chain = message.decode(options.get_app())[2].get("chain") or []
        steps = [message.task_id, *canvas.step_ids(reversed(chain))]
        if attempt.message.task_id in steps:
            attempt.replacement = steps[: steps.index(attempt.message.task_id)]


def insert(message: Message, run: runs.NewRun) -> None:
    """Create `run`, unless `message` is a repetition, or is for a run that exists."""
    with payloads.lifted_size_limit() if needs_room(message) else nullcontext():
        try:
            create(run)
        except RunExists:
            _publish_again(message, run)


def needs_room(message: Message) -> bool:
    """Return whether `message` may exceed `MAX_PAYLOAD_BYTES`, because it carries the rest of its chain."""
    # Only a long body is worth decoding. Storing it can double its length.
    if len(message.body) < get_settings().max_payload_bytes // 2:
        return False
    with suppress(KombuError):  # the app need not accept what it sends
        return bool(message.decode(options.get_app())[2].get("chain"))
    return False


def is_repeated(message: Message, other: runs.RunView) -> bool:
    """Return whether an attempt that the sender of `message` repeats has created `other`."""
    return message.sender is not None and message.sender == other.args[0].get("sender")


def default_tenant() -> TenantKey | Tenantless:
    """Return the tenant of a run for which the project's `TENANT` function is not asked."""
    return _tenant(None, _current_tenant(task_named(OWN_TASKS)))


def new_run(message: Message) -> runs.NewRun:
    """Return the run that is to execute `message`."""
    task = task_named(message.name)
    return runs.NewRun(
        task=task,
        args=[message.stored()],
        tenant_id=_tenant(message, _current_tenant(task)),
        run_id=message.run_id,
        run_after=message.time("eta"),
        queue_name=message.queue,
        priority=run_priority(message),
    )


def run_priority(message: Message) -> int:
    """Return the priority of the message's run. As with a broker that has none, FIFO ignores it."""
    if not (message.priority and supports_priorities()):
        return 0
    priority = max(0, min(message.priority, _HIGHEST_PRIORITY))
    return -priority if options.first_priority() == "lowest" else priority


def _current_tenant(task: CeleryTask) -> TenantKey | Tenantless | None:
    backend = task.get_backend()
    return backend.default_tenant() if isinstance(backend, TenantFairBackend) else current_tenant()


def _tenant(message: Message | None, tenant: TenantKey | Tenantless | None) -> TenantKey | Tenantless:
    if not get_settings().has_tenants:
        return TENANTLESS
    # Celery's own tasks have arguments that the project's function does not know.
    is_projects = message is not None and not message.is_celerys_own
    if tenant is None and message and is_projects and (function := options.tenant_function()):
        args, kwargs, _ = message.decode(options.get_app())
        tenant = function(message.name, args, kwargs)
    return TENANTLESS if tenant is None or tenant == "" else tenant


def _publish_again(message: Message, run: runs.NewRun) -> None:
    """Handle a message whose task id has a run already."""
    using = run_defaults(run.task).database
    with suppress(RunNotFound):  # it has been pruned meanwhile
        other = runs.get(message.run_id, using=using)
        if other.task_path == PREFIX + revoking.PLACEHOLDER:
            revoking.announce(message)
            return
        if other.task_path.startswith(PREFIX):
            if is_repeated(message, other):
                return
            if message.nesting > Message.load(other.args[0]).nesting:
                # The last step of a replacement. It is too late if the replaced task has ended meanwhile.
                with suppress(RunNotActive):
                    runs.signal(message.run_id, message.stored(), using=using)
                return
            for alias in [using] if using else get_settings().aliases:
                _release_id(message.run_id, alias)
    try:
        create(run)
    except RunExists:
        # A broker runs both. The id keeps naming the first.
        create(replace(run, run_id=None))


def _release_id(run_id: UUID, using: str) -> None:
    """Give a finished run another id: as with any result backend, the task id then names the newer task."""
    finished = Run.objects.using(using).filter(run_id=run_id, finished_at__isnull=False, moving_to=None)
    finished.update(run_id=new_run_id())
