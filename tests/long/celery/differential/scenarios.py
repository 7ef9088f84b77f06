"""The calls that both sides get. The name of a scenario is the id of its last task."""

import json
from datetime import UTC, datetime
from decimal import Decimal

from celery import chord, group
from django.db import transaction

from tests.long.celery.differential import project as p

SCENARIOS = {
    "arguments": p.add.s(1, y=2),
    "json types": p.echo.s([Decimal("1.5"), datetime(2020, 1, 1, tzinfo=UTC), b"x", {1: "\0é"}]),
    "large message": p.echo.s("x" * 300_000),
    "compression": p.echo.s("x").set(compression="zlib"),
    "countdown": p.echo.s(1).set(countdown=0.1),
    "expired": p.echo.s(1).set(expires=-1),
    "failure": p.fail.s(),
    "throws": p.fail.s(expected=True),
    "errback": p.fail.s().on_error(p.errback.s()),
    "retry": p.retry.s(2),
    "too many retries": p.retry.s(3),
    "autoretry": p.autoretry.s(),
    "request": p.request.s(
        "id", "root_id", "parent_id", "retries", "is_eager", "called_directly", "hostname"
    ),
    "delivery": p.request.s("delivery_info", "correlation_id").set(priority=3),
    "headers": p.request.s("colour", "shadow").set(headers={"colour": "red"}, shadow="other"),
    "time limit": p.request.s("timelimit").set(time_limit=60),
    "soft limit": p.hang.s(),
    "custom state": p.progress.s(),
    "replace": p.replace.s(p.add.s(1, 2)),
    "chain": p.add.s(1, 2) | p.add.s(3),
    "immutable": p.add.s(1, 2) | p.echo.si(0),
    "broken chain": p.fail.s() | p.echo.s(),
    "chord": chord([p.add.s(1, 2), p.retry.s(1)], p.echo.s()),
    "broken chord": chord([p.add.s(1, 2), p.fail.s()], p.echo.s()),
    "group in a chain": p.add.s(1, 2) | group(p.add.s(1), p.add.s(2)) | p.echo.s(),
    "starmap": p.add.starmap([(1, 2), (3, 4)]),
    "abortable": p.abort.s(),
    "track_started": p.started.s(),
    "ignore": p.ignore.s(),
    "unserializable result": p.unserializable.s(),
    "direct call": p.nest.s("call"),
    "get in a task": p.nest.s("get"),
    "link": p.request.s("errbacks", "chain", "group").set(link=p.echo.s()),
    "dates": p.request.s("eta", "expires").set(
        eta=datetime(2020, 1, 1, tzinfo=UTC), expires=datetime(2090, 1, 1, tzinfo=UTC)
    ),
    "hidden arguments": p.request.s("argsrepr", "kwargsrepr").set(argsrepr="hidden"),
    "replace by a group": p.replace.s(group(p.add.s(1, 2), p.add.s(3, 4))),
    "empty chord": chord([], p.echo.s()),
    "log and print": p.talk.s(),
    "set-up": p.seen_set_up.s(),
    "task in the URLs": p.app.signature("in_urls"),
    "task of a second app": p.app.signature("of_second_app"),
    "abort after progress": p.abort_after_progress.s(),
    "main thread": p.is_main_thread.s(),
    "signal handler": p.handle_signal.s(),
    "event loop": p.use_loop.s(),
    "event loop again": p.use_loop.s() | p.use_loop.si() | p.use_loop.si(),
    "client of one thread": p.use_client.s(),
    "pool": p.pool.s(),
    "set-up with a soft limit": p.seen_set_up.s().set(soft_time_limit=60),
}


def play():
    """Send every scenario, and print the states and results."""
    with transaction.atomic():
        p.echo.apply_async([1], task_id="rollback")
        transaction.set_rollback(True)
    results = {name: call.apply_async(task_id=name) for name, call in SCENARIOS.items()}
    results["sent in ready()"] = p.app.AsyncResult("sent in ready()")
    ends = {}
    for name, result in results.items():
        value = result.get(propagate=False)
        ends[name] = [result.state, repr(type(value) if isinstance(value, Exception) else value)]
    print(json.dumps(ends))
