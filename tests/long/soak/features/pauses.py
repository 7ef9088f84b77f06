"""Tenants, groups, a queue, tasks and the domains are paused for a while."""

import time

from tenantfair import policy
from tests.long.soak.features import batches, debounce, delivery, long_tasks, retries
from tests.long.soak.tenants import PARENTS, QUIET

TASKS = (delivery.work, batches.staged, debounce.debounced, long_tasks.export, retries.flaky)


def pause(soak, rng, subject, begin, end, *args):
    soak.set("pause", subject, True, begin, *args)
    time.sleep(rng.uniform(0.5, 2))
    soak.set("pause", subject, False, end, *args)


def act_pause_tenants(soak, rng):
    for tenant in soak.rounds(rng, [*QUIET, *PARENTS.values()], pause=0.2):
        pause(soak, rng, tenant, policy.pause, policy.resume, tenant)


def act_pause_domains(soak, rng):
    for subject in soak.rounds(rng, ["imports", "the domain"], pause=6):
        if subject == "imports":
            pause(soak, rng, subject, policy.pause_queue, policy.resume_queue, subject)
        else:
            pause(soak, rng, subject, policy.pause_domain, policy.resume_domain)


def act_pause_tasks(soak, rng):
    for task in soak.rounds(rng, TASKS, pause=1):
        pause(soak, rng, task.name, policy.pause_task, policy.resume_task, task)


def rule_a_pause_holds(history):
    for one in history.executions:
        parents = history.values("parent", one.tenant, one.claimed, one.started)
        group = parents if len(parents) == 1 else ()
        for subject in (one.tenant, one.queue, one.task, "the domain", *group):
            if history.values("pause", subject, one.claimed, one.started, False) == {True}:
                yield f"{one}: {subject} was paused"
