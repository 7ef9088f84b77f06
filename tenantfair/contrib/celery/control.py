"""Executes Celery's remote control commands in the process that sends them. No worker is asked."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from kombu.matcher import match
from kombu.utils.functional import maybe_list

from tenantfair.contrib.celery import inspection, revoking, tracer
from tenantfair.contrib.celery.exceptions import NotSupported

USE_OUR_WORKER: Final = (
    "Start `manage.py tenantfair_worker` instead of `celery worker`. The admin and the metrics replace"
    " `celery events` and Flower"
)
_INSTEAD: Final = {
    ("add_consumer", "cancel_consumer"): "Start workers with --queue, or use policy.pause_queue()",
    ("autoscale", "pool_grow", "pool_shrink"): "Start workers with --concurrency and --processes",
    ("disable_events", "enable_events", "election", "heartbeat", "hello"): USE_OUR_WORKER,
    ("pool_restart", "shutdown"): "Send the worker SIGTERM, or drain it on the admin's page of workers",
    ("rate_limit",): "Give the task's queue or the tenant a rate with `manage.py tenantfair_caps`",
    ("revoke_by_stamped_headers",): "Revoke tasks by id, or use `manage.py tenantfair_cancel`",
    ("revoked",): "Look for cancelled runs in the admin",
    ("time_limit",): "Set time_limit on the task or on the call",
}


def execute(command: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return a reply for each node that the command addresses. Raises `NotSupported`."""
    method, arguments = command["method"], command["arguments"]
    if method in ("revoke", "terminate"):
        terminate = method == "terminate" or bool(arguments.get("terminate"))
        revoking.revoke(map(str, maybe_list(arguments["task_id"]) or ()), terminate=terminate)
        return [{tracer.hostname(): {"ok": "revoked"}}]
    if method not in inspection.QUESTIONS:
        other = f"inspect() answers {', '.join(inspection.QUESTIONS)}; the admin shows the rest"
        advice = next((text for methods, text in _INSTEAD.items() if method in methods), other)
        raise NotSupported(f"tenantfair:// has no control command {method!r}. {advice}")
    answers = inspection.QUESTIONS[method](inspection.live_nodes(), **arguments)
    return [{name: answer} for node, answer in answers.items() for name in _addressed_as(node, command)]


def _addressed_as(node: str, command: Mapping[str, Any]) -> list[str]:
    """Return the names by which the command addresses a node. It stands for any worker on its host."""
    if destination := command.get("destination"):
        host = node.partition("@")[2]
        hosts = host, host.partition(".")[0]  # Celery's %h and %n
        names = [name for name in dict.fromkeys(destination) if str(name).partition("@")[2] in hosts]
        if command["method"] == "ping":
            return names
        return [node] if node in names else names[:1]  # or sums would count its tasks twice
    is_matched = not command.get("pattern") or match(node, command["pattern"], command.get("matcher"))
    return [node] if is_matched else []
