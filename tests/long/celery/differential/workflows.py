"""Builds and sends drawn workflows. Their steps write down what they get."""

import json
import os
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

from celery import chain, chord, group, signals
from django.db.models.functions import Now

from tenantfair.models import Run
from tests.long.celery.differential.drawing import draw
from tests.long.celery.differential.project import app, write
from tests.long.processes.stage import until


def build(workflow):
    kind, *parts = workflow
    if kind in ("step", "replace"):
        return (step if kind == "step" else become).s(details=parts)
    *others, last = map(build, parts)
    return chord(others, last) if kind == "chord" else {"chain": chain, "group": group}[kind](*others, last)


@app.task(bind=True, name="workflow step")
def step(self, *given, details):
    name, end = details
    write("input", name, self.request.retries, given)
    if end == "retries" and not self.request.retries:
        raise self.retry(countdown=0)
    if end == "fails":
        raise ValueError(name)
    return [name, *given]


@app.task(bind=True, name="workflow replacement")
def become(self, *given, details):
    return self.replace(build(details[0]))


def end_of(result):
    """Return the value, "failed", or None while that is open."""
    if (members := getattr(result, "results", None)) is not None:
        ends = list(map(end_of, members))
        return None if None in ends else ends
    return {"SUCCESS": result.result, "FAILURE": "failed"}.get(result.state) if result.ready() else None


@signals.before_task_publish.connect
def note_sending(**_):
    write("sent")


@signals.task_postrun.connect
def note_end(**_):
    write("ended")


def has_work():
    if app.conf.broker_url != "tenantfair://":
        events = Path(os.environ["EVENTS"]).read_text()
        return events.count('["sent"]') > events.count('["ended"]')
    # Some runs look only once a minute whether the step that they wait for has failed.
    Run.objects.filter(wake_at__gt=Now() + timedelta(seconds=5)).update(wake_at=Now() + timedelta(seconds=3))
    return Run.objects.filter(finished_at=None).exists()


def play(seeds):
    """Send the workflows. Once no work is left, print the ends of those that have one."""
    sent = {}
    for seed in seeds:
        with suppress(AttributeError, TypeError):  # Celery itself cannot build every shape
            sent[seed] = build(draw(seed)).apply_async()
    with suppress(AssertionError):  # the test shows what is left
        until(lambda: not has_work(), "no work is left", 120)
    print(json.dumps({seed: end for seed, result in sent.items() if (end := end_of(result)) is not None}))
