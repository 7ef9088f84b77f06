"""Other products in the same run: each in a process of its own, on the same server, beside our own cells.

`TENANTFAIR_PEERS` names the folder with their modules `peer_*.py`; `TENANTFAIR_PEERS_PYTHON` the Python that
has their packages. A module has `setup(url)`, `seed(url, groups)` and `claimer(url, demand)`, which returns
what makes one claim as the product's own worker does. They are timed as we are, in turns with us. For W6 it
has `enqueue(url, runs)`, `single(url)` and `worker(url, places, on_start, stop)`.
"""

from __future__ import annotations

import os
import statistics
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from tests.benchmarks import seeds
from tests.benchmarks.bench import Bench
from tests.benchmarks.claimers import FACADE, FLOOR, OWN_FLOOR
from tests.benchmarks.clients import ClientError, Clients
from tests.benchmarks.drain import Contender, drain, ours
from tests.benchmarks.peer import Peer
from tests.benchmarks.rows import Row, make_row

_TIE = 1.1
_TEMPLATE = "seed_peers"
_GROUPS = {"W1": seeds.one_tenant, "W2": seeds.many_tenants}
# Products that take no batch, have a second way to claim, or are compared end to end: those that are woken
# by a notification, and the other backend of django.tasks.
_PARTICULAR = (
    Peer("akadze", "peer_akadze"),
    Peer("akadze-fair", "peer_akadze", options={"fair": True}),
    Peer("django-tasks-db", "peer_django_tasks_db", demands=(1,), has_worker=True),
    Peer("oban", "peer_oban", has_worker=True),
    Peer("pgqueuer", "peer_pgqueuer", has_worker=True),
    Peer("pgqueuer-lim", "peer_pgqueuer", demands=(8,), options={"lim": True}),
    Peer("procrastinate", "peer_procrastinate", demands=(1,), has_worker=True),
)


def run_peers(bench: Bench) -> None:
    """Add a row per peer and cell of W1 and W2 with one client, or one `not run` row that says why."""
    if not (peers := find()):
        folder = os.environ.get("TENANTFAIR_PEERS")
        bench.rows.append(
            _not_run("all", f"{folder} holds no peer_*.py" if folder else "TENANTFAIR_PEERS is not set")
        )
        return
    for workload, groups in _GROUPS.items():
        seeds.make(bench.databases, _TEMPLATE, groups())
        seeded = [peer for peer in peers if _seed(bench, peer, workload)]
        for demand in sorted({demand for peer in seeded for demand in peer.demands_of(workload)}):
            bench.say(f"{workload}: peers at demand {demand}")
            asked = [peer for peer in seeded if demand in peer.demands_of(workload)]
            samples = [_round(bench, asked, demand, seeds.size(groups())) for _ in range(bench.rounds)]
            bench.add(*(compared(workload, demand, peer.name, samples) for peer in asked))
        for template in (_TEMPLATE, *(peer.name for peer in peers)):
            bench.databases.drop(template)


def find() -> list[Peer]:
    """Return the products whose modules are in the folder that `TENANTFAIR_PEERS` names."""
    folder = os.environ.get("TENANTFAIR_PEERS")
    modules = sorted(Path(folder).glob("peer_*.py")) if folder else []
    return [peer for module in modules for peer in _peers_of(module.stem)]


def _peers_of(module: str) -> list[Peer]:
    name = module.removeprefix("peer_").replace("_", "-")
    return [peer for peer in _PARTICULAR if peer.module == module] or [Peer(name, module)]


def process() -> Clients:
    """A process for one product and one database: some can be set up only once."""
    environment = os.environ | {"PYTHONPATH": str(Path(os.environ["TENANTFAIR_PEERS"]).absolute())}
    for name in ("DJANGO_SETTINGS_MODULE", "DATABASE_URL"):
        environment.pop(name, None)
    return Clients(os.environ.get("TENANTFAIR_PEERS_PYTHON", sys.executable), environment)


def _seed(bench: Bench, peer: Peer, workload: str) -> bool:
    """Make the peer's template, under its name; False, and a row that says why, if it cannot."""
    bench.say(f"{workload}: seeding {peer.name}")
    url = bench.databases.url(bench.databases.create(peer.name))
    try:
        with process() as client:
            client.run(peer.seeder, [{"url": url, "groups": _GROUPS[workload]()}])
    except ClientError as error:
        bench.rows.append(failed(peer, workload, error))
        return False
    bench.databases.settle(peer.name)
    return True


def _round(bench: Bench, peers: Sequence[Peer], demand: int, runs: int) -> dict[str, float]:
    with ExitStack() as stack:
        contenders = {
            peer.name: Contender(peer.name, peer.claimer, stack.enter_context(process())) for peer in peers
        }
        contenders |= {variant: ours(bench, _TEMPLATE, variant) for variant in (FACADE, OWN_FLOOR, FLOOR)}
        rates = drain(bench, contenders, demand=demand, runs=runs)
    return {name: rate.per_second for name, rate in rates.items()}


def compared(workload: str, demand: int, peer: str, samples: list[dict[str, float]]) -> Row:
    """The peer's rate, and in the note how ours compares: a lead under 10 % is a tie."""
    row = make_row(workload, f"peer {peer}", samples, peer, unit="claims/s", demand=demand, through=peer)
    rate = make_row(workload, "", samples, FACADE, unit="claims/s").value
    pairs = [sample[FACADE] / sample[peer] for sample in samples]
    lead = statistics.median(pairs)
    verdict = "ahead" if lead >= _TIE else "behind" if lead <= 1 / _TIE else "tie"
    return replace(
        row,
        target="ours ahead" if demand < 32 else "ours ahead or tie",
        met=verdict == "ahead" or (demand >= 32 and verdict == "tie"),
        note=f"ours: {verdict}, {lead:.2f} x (pairs {min(pairs):.2f} to {max(pairs):.2f}), {rate:,.0f}/s",
    )


def failed(peer: Peer, workload: str, error: ClientError) -> Row:
    """Return the row that says why a product has no figures."""
    return _not_run(f"{peer.name}, {workload}", str(error).strip().splitlines()[-1])


def _not_run(name: str, reason: str) -> Row:
    return Row("peers", f"{name}: not run", None, 0, None, "", None, None, None, None, note=reason)
