"""Tasks that use OpenTelemetry and Sentry themselves."""

import asyncio
import threading

import sentry_sdk
from asgiref.sync import sync_to_async
from opentelemetry import context, trace

from tenantfair.compat import task

started, may_end = threading.Event(), threading.Event()


def _span(name):
    trace.get_tracer("shop").start_span(name).end()


@task
def traced(secret=None):
    _span("own")
    return secret


@task
async def traced_async():
    await asyncio.sleep(0)
    _span("own")
    await sync_to_async(_span)("own")


@task
def enqueues():
    traced.enqueue()


@task
def leaves_a_span_current():
    context.attach(trace.set_span_in_context(trace.get_tracer("shop").start_span("left")))


@task
def fails(secret):
    raise KeyError(secret)


@task
def holds():
    started.set()
    may_end.wait(60)


@task
def reports(word):
    sentry_sdk.set_tag(word, "set")
    sentry_sdk.add_breadcrumb(message=word, category="shop")
    sentry_sdk.capture_message(word)


@task
async def reports_async(word):
    await asyncio.sleep(0)
    sentry_sdk.capture_message(word)
