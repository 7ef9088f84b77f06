"""The kombu transport of `tenantfair://`. It delivers no task: tenantfair's workers claim the runs."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, NoReturn, TypeVar
from uuid import uuid4

from django.db import OperationalError, ProgrammingError, connections
from kombu import serialization
from kombu.transport import virtual

from tenantfair import databases, schema
from tenantfair.contrib.celery import beat, control, current, inspection, options
from tenantfair.contrib.celery.exceptions import BrokerBacklogFull, BrokerUnavailable, NotSupported
from tenantfair.contrib.celery.messages import Message
from tenantfair.contrib.celery.publishing import publish
from tenantfair.db import sqlstates
from tenantfair.db.other_connections import on_other_connections, pooled_aliases
from tenantfair.exceptions import BacklogFull
from tenantfair.execution.connections.transactions import close_broken
from tenantfair.execution.leftovers.schemas import for_job
from tenantfair.execution.thread_state import has_running_loop
from tenantfair.utils.context_variables import override
from tenantfair.utils.jitter import jittered
from tenantfair.utils.own_connections import own_connections

T = TypeVar("T")

_MAILBOX: Final = ".pidbox"
# For how long a task that has returned waits for the database, to send what follows it.
_OUTAGE_SECONDS: Final = 60.0
_PAUSE_SECONDS: Final = 0.5
# The unread replies to the last control command, with their queue. kombu reads them on another connection.
_replies: Final[ContextVar[list[tuple[dict[str, Any], str]]]] = ContextVar("tenantfair_celery_replies")


class Channel(virtual.Channel):  # type: ignore[misc]
    """Routes a task message to its queues as a broker would, and creates a run for it."""

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **kwargs: Any) -> None:
        """Create the run of a task message, or execute a control command."""
        if exchange.endswith(_MAILBOX):
            self._command(message)
            return
        if exchange == options.get_app().conf.event_exchange:
            return  # as with a broker to which no monitor listens; a system check says so
        if "task" not in message["headers"]:
            raise NotSupported(
                "tenantfair:// carries only Celery's tasks, with task_protocol = 2. Give other"
                " messages a broker of their own"
            )
        properties = message["properties"]
        priority = properties.get("priority")
        task = Message(
            headers=message["headers"],
            body=message["body"],
            content_type=message["content-type"],
            content_encoding=message["content-encoding"],
            queue=self._queue(exchange, routing_key),
            priority=None if priority is None else int(priority),
            reply_to=properties.get("reply_to") or None,
            sender=uuid4().hex,
        )
        with beat.sending():
            with_database(partial(publish, task.with_properties(properties)))

    def basic_consume(self, queue: str, *args: Any, **kwargs: Any) -> None:
        """Let the sender of a control command read its replies. Nothing else can be consumed."""
        if not (queue.endswith(_MAILBOX) and ".reply." in queue):
            self.basic_get(queue)
        super().basic_consume(queue, *args, **kwargs)

    def basic_get(self, queue: str, *args: Any, **kwargs: Any) -> NoReturn:
        raise NotSupported(f"nothing can be consumed from tenantfair://. {control.USE_OUR_WORKER}")

    def queue_declare(self, queue: str | None = None, passive: bool = False, **kwargs: Any) -> Any:
        """Return the queue's name and length. Queues need no declaring."""
        declared = super().queue_declare(queue, passive, **kwargs)
        # kombu passes `nowait` when it declares a queue in order to publish, and does not read the length.
        if passive or "nowait" not in kwargs:
            return declared._replace(message_count=self.client.llen(declared.queue))
        return declared

    def queue_purge(self, queue: str, *args: Any, **kwargs: Any) -> NoReturn:
        """Raise `NotSupported`, because a purge would cancel the runs of every tenant."""
        raise NotSupported(f"queues are not purged: use `manage.py tenantfair_cancel --queue {queue}`")

    queue_delete = queue_purge

    def after_reply_message_received(self, queue: str) -> None:
        """Do nothing: a queue of replies keeps no message."""

    @property
    def client(self) -> _RedisClient:
        """What a project's health check expects of Redis's channel."""
        return _RedisClient()

    def _command(self, message: dict[str, Any]) -> None:
        kind, encoding = message["content-type"], message["content-encoding"]
        # This process has just serialized it, so even a pickle is safe.
        command = serialization.loads(message["body"], kind, encoding, accept=[kind])
        answers = with_database(partial(control.execute, command))
        if reply_to := command.get("reply_to"):
            queue = f"{reply_to['routing_key']}.{reply_to['exchange']}"
            _replies.set([(self._reply(answer, kind), queue) for answer in reversed(answers)])

    def _reply(self, answer: dict[str, Any], content_type: str) -> dict[str, Any]:
        kind, encoding, body = serialization.dumps(answer, serialization.registry.type_to_name[content_type])
        message: dict[str, Any] = self.prepare_message(body, content_type=kind, content_encoding=encoding)
        self._inplace_augment_message(message, "", "")
        return message

    def _queue(self, exchange: str, routing_key: str) -> str:
        if not exchange:
            return routing_key
        if self.state.exchanges.get(exchange, {}).get("type") == "fanout":
            raise NotSupported(
                "a run is executed by one worker, so a task cannot be sent to a Broadcast queue"
            )
        queues: set[str] = set(self._lookup(exchange, routing_key))
        if len(queues) != 1:
            raise NotSupported(
                f"a run has one queue, but the exchange {exchange!r} routes {routing_key!r} to"
                f" {len(queues)}. Name the queue in the route, or in queue="
            )
        return queues.pop()


class Transport(virtual.Transport):  # type: ignore[misc]
    """Has no connection of its own: a channel uses Django's."""

    Channel = Channel
    driver_type = driver_name = "tenantfair"
    # Empty, or kombu would warn that the URL has no host.
    default_connection_params: dict[str, Any] = {}

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        """Deliver the next reply to a control command. All are there already, so it never waits."""
        if not (replies := _replies.get(None)):
            raise TimeoutError
        self._deliver(*replies.pop())


class _RedisClient:
    def llen(self, queue: str) -> int:
        """Return the number of the queue's due runs."""
        return with_database(partial(inspection.queue_length, queue))

    def lrange(self, queue: str, start: int, end: int) -> list[bytes]:
        """Return the due messages from `start` to `end`. As in Redis, 0 is the newest and -1 the oldest."""
        found = with_database(partial(inspection.due_messages, queue, start, end))
        return [message.as_in_redis() for message in found]

    def lindex(self, queue: str, index: int) -> bytes | None:
        return next(iter(self.lrange(queue, index, index)), None)

    def ping(self) -> bool:
        """Return True if the database answers."""
        with_database(inspection.live_nodes)
        return True

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(
            f"tenantfair:// is not Redis: its client has llen(), lindex(), lrange() and ping(), but no {name}"
        )


def with_database(function: Callable[[], T]) -> T:
    """Return `function()`, which does a broker's work. A refusal or an outage is also a broker's error."""
    try:
        return from_any_thread(partial(_reconnecting, function))
    except BacklogFull as error:
        raise BrokerBacklogFull(error.tenant_id, error.max_backlog) from None
    except OperationalError as error:
        # In a task, Celery would handle a broker's error, where the worker excuses the attempt.
        if current.attempt.get() is None and sqlstates.is_unavailable(error):
            raise BrokerUnavailable(*error.args) from error.__cause__
        raise
    except ProgrammingError as error:
        if sqlstates.sqlstate(error) in sqlstates.SCHEMA_CHANGED:
            error.add_note(
                "A task needs tenantfair's tables. Run `manage.py migrate tenantfair` first, with"
                " CELERY_BROKER_URL=memory:// if the task is sent while the project loads. A migration that"
                f" sends one can depend on {(schema.APP, schema.shipped_migrations()[-1])}."
            )
        raise


def _reconnecting(function: Callable[[], T]) -> T:
    """Return `function()`, which is called again if it finds that the database has closed the connection.

    Django replaces a dead connection only between requests. Without this, `celery beat` would lose the first
    task after a restart of the database, and all later ones.
    """
    if (attempt := current.attempt.get()) is not None:
        return _in_attempt(attempt, function)
    try:
        return function()
    except OperationalError as error:
        if not (sqlstates.is_disconnect(error) and _close_dead()):
            raise
    return function()


def _in_attempt(attempt: current.Attempt, function: Callable[[], T]) -> T:
    """Do the same for a task, which may be unable to start again. After its function, outwait an outage."""
    control = attempt.context.running.monitor.control
    ours = [connections[alias] for alias in databases.aliases()]
    sent, is_first = set(attempt.sent), True
    give_up_at = time.monotonic() + (_OUTAGE_SECONDS if attempt.has_returned else 0.0)
    with ExitStack() as stack:
        while True:
            # A soft time limit can interrupt a query of the task's, or one of these.
            close_broken([each for each in ours if each.autocommit])
            try:
                return function()
            except OperationalError as error:
                may_wait = sqlstates.is_unavailable(error) and time.monotonic() < give_up_at
                is_stale = is_first and sqlstates.is_disconnect(error)
                if control.is_asked or not ((may_wait or is_stale) and _close_dead()):
                    raise
            finally:
                close_broken([each for each in ours if each.autocommit])
            attempt.sent &= sent  # so that a message that did arrive is seen as a repetition
            if is_first:
                is_first = False
                stack.enter_context(control.untimed())
            else:
                for each in ours:
                    each.close()  # it may lead to a server that has become a standby
                time.sleep(jittered(_PAUSE_SECONDS))


def _close_dead() -> bool:
    """Close this thread's dead connections. Return False instead if any is in a transaction."""
    opened = [each for each in own_connections() if each.connection is not None]
    if not all(each.autocommit for each in opened):
        return False
    for each in opened:
        if not each.is_usable():
            each.close()
    return True


def from_any_thread(function: Callable[[], T]) -> T:
    """Return `function()`, which queries for a call that was written for a broker.

    That call may be in an event loop, where Django refuses to query. Or its thread may end without closing
    its connections, which Django's pool would then never get back.
    """
    if has_running_loop():
        with override(current.is_for_loop, True):
            return on_other_connections(for_job(function))
    if current.attempt.get() is not None:  # the worker takes a task's connections back
        return function()
    unopened = [connections[alias] for alias in pooled_aliases() if connections[alias].connection is None]
    try:
        return function()
    finally:
        for connection in unopened:
            if connection.autocommit:  # otherwise the caller has yet to commit
                connection.close()
