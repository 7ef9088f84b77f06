"""The kombu transport of `tenantfair://`. It only publishes: tenantfair's workers claim the runs."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from typing import Any, TypeVar

from django.db import connections
from kombu.transport import virtual

from tenantfair.contrib.celery.exceptions import NotSupported
from tenantfair.contrib.celery.messages import Message
from tenantfair.contrib.celery.publishing import publish

T = TypeVar("T")


class Channel(virtual.Channel):  # type: ignore[misc]
    """Routes a task message to its queues as a broker would, and creates a run for it."""

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **kwargs: Any) -> None:
        """Create the run of a task message."""
        if "task" not in message["headers"]:
            raise NotSupported(
                "tenantfair:// carries only Celery's tasks, with task_protocol = 2. Give events and other"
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
        )
        outside_event_loop(partial(publish, task))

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


def outside_event_loop(function: Callable[[], T]) -> T:
    """Return `function()`. Celery's calls may block an event loop, where Django refuses to query."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:
        with ThreadPoolExecutor(1) as thread:
            try:
                return thread.submit(copy_context().run, function).result()
            finally:
                thread.submit(connections.close_all)
    return function()
