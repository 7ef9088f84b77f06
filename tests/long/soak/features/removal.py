"""Tenants with a backlog, a batch, a cap and a schedule are removed, some after a move."""

import time

from tenantfair import policy, runs
from tenantfair.models import Batch, Partition, PeriodicTask, Run
from tests.long.soak import record
from tests.long.soak.features import batches
from tests.long.soak.features.delivery import work
from tests.long.soak.features.moves import move
from tests.long.soak.tenants import ALIASES

TENANT_COLUMNS = {Run: "tenant_id", Batch: "scope_key", Partition: "scope_key", PeriodicTask: "tenant"}


def act_remove(soak, rng):
    for number, moves in enumerate(soak.rounds(rng, [False, True], pause=2)):
        alias = rng.choice(ALIASES)
        tenant = f"{alias}-leaving-{number}"
        soak.set("cap", tenant, 1, policy.put_override, tenant, 1)
        schedule = {"tenant": tenant, "name": "work", "task": work.module_path, "every": 1, "args": [0.1]}
        soak.persist(PeriodicTask.objects.using(alias).get_or_create, **schedule)
        _, members = batches.enqueue(soak, rng, tenant, "completes")
        ids = members + soak.enqueue_many([runs.NewRun(task=work, args=[0.4], tenant_id=tenant)] * 20)
        time.sleep(rng.uniform(0, 2))
        if moves:
            move(soak, rng, tenant, alias, "hold-map-move")
        with record.during("cancel", runs=ids):
            while not soak.persist(runs.remove_tenant, tenant, timeout=2).removed:
                time.sleep(0.2)
        record.write("removed", tenant=tenant)


def inspect(soak):
    for alias in ALIASES:
        for model, column in TENANT_COLUMNS.items():
            tenants = sorted(set(model.objects.using(alias).values_list(column, flat=True)))
            record.write("tenants", database=alias, model=model.__name__, tenants=tenants)


def rule_a_removed_tenant_is_gone(history):
    removed = {line.tenant: line.at for line in history.lines("removed")}
    for one in history.executions:
        if one.tenant in removed and one.claimed > removed[one.tenant]:
            yield f"{one} came after the removal"
    for line in history.lines("tenants"):
        for tenant in removed.keys() & line.tenants:
            yield f"{tenant} still has a {line.model} on {line.database}"
