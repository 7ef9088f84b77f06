"""Faults under load: a short soak with one fault only, judged as the long one is."""

from __future__ import annotations

from tests.long.faults.scenario import Scenario, enter
from tests.long.faults.server import World
from tests.long.faults.soak_unit import Soak

_CLAIMS = 1_500
_BACKLOG = 300
_CLAIMS_PER_FAULT = 250

# Each scenario with its faults in the matrix, and its name in `soak_faults.Meddler`.
_ALONE = {
    "sigstop: claimer stopped past its leases": (("sigstop",), "stop"),
    "terminated_session: sessions terminated": (("terminated_session",), "terminate"),
    "cancelled_statement: statements cancelled": (("cancelled_statement",), "cancel"),
    "deadlock: rows locked crosswise": (("deadlock", "foreign_locks"), "cross"),
    "foreign_locks: policy held": (("foreign_locks",), "hold policy"),
    "foreign_locks: runs held": (("foreign_locks",), "hold runs"),
    "foreign_locks: table locked": (("foreign_locks",), "hold table"),
    "foreign_locks: table rewritten": (("foreign_locks",), "rewrite table"),
    "old_snapshot: old snapshot held": (("old_snapshot",), "hold snapshot"),
    "network: replies lost": (("network",), "lose reply"),
    "network: connections cut": (("network",), "cut"),
    "cap_edits: caps flipped": (("cap_edits",), "flip cap"),
    "cap_edits: overrides reset": (("cap_edits",), "reset cap"),
    "tenant_churn: tenants come and go": (("tenant_churn",), "come and go"),
    "replaced_function: function replaced": (("replaced_function",), "replace function"),
}
# They reach every domain of the server.
_OWN_SERVER = {
    "server_restart: server restarted at once": (("server_restart",), "restart"),
    "backend_crash: server process killed": (("backend_crash",), "kill backend"),
    "server_freeze: server frozen": (("server_freeze",), "freeze server"),
    "server_limits: sessions used up": (("server_limits",), "take all sessions"),
}
_QUICK = {
    "deadlock: rows locked crosswise",
    "foreign_locks: table locked",
    "cap_edits: caps flipped",
    "replaced_function: function replaced",
    "server_restart: server restarted at once",
}


def _enter(unit: str, faults: tuple[str, ...], name: str, *, own_server: bool) -> None:
    def strike(world: World, times: int) -> int:
        struck = 0
        for seed in range(times):
            figures = Soak(
                world, _CLAIMS, seed, {name: 1}, backlog=_BACKLOG, claims_per_fault=_CLAIMS_PER_FAULT
            ).run()
            assert figures.violations == [], (seed, figures.violations)
            assert figures.faults, "no fault came to pass"
            struck += sum(figures.faults.values())
        return struck

    what = f"{name}, again and again under load"
    enter(Scenario(unit, what, faults, strike, unit in _QUICK, 3, own_server))


for _unit, (_faults, _name) in _ALONE.items():
    _enter(_unit, _faults, _name, own_server=False)
for _unit, (_faults, _name) in _OWN_SERVER.items():
    _enter(_unit, _faults, _name, own_server=True)
