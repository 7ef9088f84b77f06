"""Periodic tasks: an entry of the settings for all quiet tenants, and a row for some."""

import os
from pathlib import Path

from tenantfair.compat import task
from tenantfair.models import PeriodicTask
from tenantfair.periodic import fan_out
from tests.long.processes import ledger
from tests.long.soak import record
from tests.long.soak.history import grouped
from tests.long.soak.tenants import ALIASES, MOVING, QUIET, SETTLED, home

WITH_ROWS = (SETTLED[0], SETTLED[-1], *MOVING)
SCHEDULES = {("entry", tenant) for tenant in QUIET} | {("row", tenant) for tenant in WITH_ROWS}
ENTRY = {"task": f"{__name__}.tick", "args": ["entry"], "every": 3, "tenants": f"{__name__}.listed"}
SETTINGS = {"PERIODIC": {"entry": ENTRY}}


@task(takes_context=True)
def tick(context, source):
    fired_at = context.running.lease.enqueued_at.timestamp()
    with record.execution(context, source=source, tick=context.tick.timestamp(), fired_at=fired_at):
        pass


def listed():
    fan_out._PIECE_RUNS = 2  # so that even these few tenants are served in several commits
    return [] if closed().exists() else QUIET


def closed():
    """Return the file that ends the schedules, so that the databases can drain."""
    return Path(os.environ[ledger.VARIABLE]).with_name("closed")


def prepare(soak):
    for tenant in WITH_ROWS:
        row = PeriodicTask(tenant=tenant, name="row", task=tick.module_path, args=["row"], every=2)
        row.save(using=home(tenant))


def is_settled(soak):
    if not closed().exists():
        if any(rule_no_schedule_stops(soak.history())):
            return False
        closed().touch()
        for alias in ALIASES:
            PeriodicTask.objects.using(alias).filter(name="row").delete()
        return False
    return True


def schedule_of(one):
    return one.facts["source"], one.tenant


def rule_a_tick_fires_once(history):
    for executions in grouped(history.of(tick), lambda one: (schedule_of(one), one.facts["tick"])).values():
        if len({one.run for one in executions}) > 1:
            yield f"the tick of {executions[0].facts} fired twice: {'; '.join(map(str, executions))}"


def rule_a_fan_out_leaves_no_tenant_out(history):
    """A database that is late fires only its latest tick, so a moving tenant is owed those that both fire."""
    entries = [one for one in history.of(tick) if one.facts["source"] == "entry"]
    for when, executions in grouped(entries, lambda one: one.facts["tick"]).items():
        if any(calm.at < when for calm in history.lines("calm")):
            continue  # the list of tenants ends
        served = {one.tenant for one in executions}
        fired = {home(tenant) for tenant in served.intersection(SETTLED)}
        owed = QUIET if fired == set(ALIASES) else [tenant for tenant in SETTLED if home(tenant) in fired]
        for tenant in sorted(set(owed) - served):
            if not _is_replaced(entries, tenant, when, _obstacles(history, tenant)):
                yield f"{tenant} missed the tick of {when:.0f}"


def _obstacles(history, tenant):
    """Return the disturbances that can keep a tick from one tenant while the others get it.

    A worker that is stopped inside a transaction keeps its lock on the tenant's count. A moving tenant's tick
    also needs both databases.
    """
    kinds = ("stop", "restart") if tenant in MOVING else ("stop",)
    return [line for line in history.lines("disturbance") if line.kind in kinds]


def _is_replaced(entries, tenant, when, obstacles):
    """Return whether an obstacle lasted until the next tick was due, and the tenant then got a later one."""
    later = [one.facts["fired_at"] for one in entries if one.tenant == tenant and one.facts["tick"] > when]
    return bool(later) and any(
        obstacle.at >= when + ENTRY["every"] and obstacle.began < min(later) for obstacle in obstacles
    )


def rule_no_schedule_stops(history):
    for calm in history.lines("calm"):
        alive = {schedule_of(one) for one in history.of(tick) if one.facts["tick"] > calm.at}
        for source, tenant in sorted(SCHEDULES - alive):
            yield f"the {source} of {tenant} did not fire after the last disturbance"
