"""Tenants move back and forth, in each order of the map and the move, and movers are interrupted."""

import time
from contextlib import nullcontext, suppress

from tenantfair.moving import move_tenant
from tests.long.soak import record, tenants
from tests.long.soak.features import batches
from tests.long.soak.tenants import ALIASES, MOVING

ORDERS = ("hold-map-move", "move-map", "map-move")


class Interrupted(Exception):
    """Ends a mover between two of its steps."""


def interrupt_after(steps):
    def progress(result):
        nonlocal steps
        if (steps := steps - 1) < 0:
            raise Interrupted

    return progress


def move(soak, rng, tenant, source, order):
    """Move a tenant to the other database, and return that."""
    (target,) = set(ALIASES) - {source}
    route = {"tenant_id": tenant, "source": source, "target": target, "timeout": 2}
    with record.during("move", tenant=tenant, target=target, order=order):
        for step in order.split("-"):
            # So that each step meets an open batch. The rules of batches and of delivery judge it.
            if tenant in MOVING:
                batches.enqueue(soak, rng, tenant, rng.choice(["completes", "fails"]))
            if step == "map":
                tenants.switch(tenant, target)
            elif step == "hold":
                while not soak.persist(move_tenant, **route, hold_only=True).held:
                    pass
            else:
                with suppress(Interrupted), soak.trying():
                    move_tenant(**route, progress=interrupt_after(rng.randint(0, 4)))
                while not soak.persist(move_tenant, **route).moved:
                    time.sleep(0.2)
            time.sleep(rng.uniform(0, 1.5))
    return target


def act_move(soak, rng):
    places = {tenant: tenants.home(tenant) for tenant in MOVING}
    known_to_both = set()
    for order in soak.rounds(rng, ORDERS, pause=1):
        tenant = rng.choice(MOVING)
        # A database that has no record of a tenant, and cannot ask the other, takes it for a new one.
        with soak.outage if order == "map-move" and tenant not in known_to_both else nullcontext():
            places[tenant] = move(soak, rng, tenant, places[tenant], order)
        known_to_both.add(tenant)
