"""The first state of a schedule, written as a script that puts the domain into it from whatever it is in.

It is run with triggers off, so counts and ring positions are written as they must be. Rows are deleted and
inserted: a TRUNCATE of twenty files costs more than all the steps together.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from uuid import UUID

_FINISHED = ("completed", "failed", "cancelled")
_LONG_AGO = "'2020-01-01 00:00:0{second}+00'"

HOURLY = {"(rate, rate_micros)": "('1/h', 3600000000)"}
EMPTY_BUCKET = HOURLY | {"bucket_empty_at": "now()"}

# The columns beside the names; {old} is a time long ago that follows the run's number.
_SHAPES: Mapping[str, Mapping[str, str]] = {
    "queued": {"wake_at": "{old}"},
    "ready": {"wake_at": "{old}", "tenant_admitted_at": "{old}"},
    "scheduled": {"wake_at": "now() + interval '1 day'"},
    "claimed": {
        "claim_token": "{token}",
        "claimed_at": "now()",
        "tenant_admitted_at": "{old}",
        "claim_attempts": "1",
    },
    "expired": {
        "claim_token": "{token}",
        "claimed_at": "{old}",
        "tenant_admitted_at": "{old}",
        "claim_attempts": "1",
    },
    "waiting": {"status": "'waiting'"},
    "poisoned": {"poisoned_at": "{old}", "poison_reason": "'test'"},
    **{state: {"status": f"'{state}'", "finished_at": "{old}"} for state in _FINISHED},
}


def run_id(name: str) -> UUID:
    """Return the id of the run called r1, r2, ..."""
    return UUID(int=int(name[1:]))


def token(name: str) -> UUID:
    """Return the claim token that a run has when a schedule begins with it claimed."""
    return UUID(int=(0xA << 120) + int(name[1:]))


@dataclass(frozen=True)
class RunRow:
    name: str
    scope: str
    state: str
    changes: Mapping[str, str] = field(default_factory=dict)

    @property
    def values(self) -> dict[str, str]:
        number = int(self.name[1:])
        old = _LONG_AGO.format(second=number)
        shape = {
            column: value.format(old=old, token=f"'{token(self.name)}'")
            for column, value in _SHAPES[self.state].items()
        }
        return {
            "id": str(number),
            "run_id": f"'{run_id(self.name)}'",
            "tenant_id": f"'{self.scope}'" if self.scope else "NULL",
            "task_path": "'tests.support.tasks.add'",
            "args": "'[1]'",
            "started_at": old if "claim_attempts" in shape else "NULL",
            **shape,
            **self.changes,
        }


@dataclass(frozen=True)
class State:
    """`runs` in FIFO order, and `scopes` with their caps; the scopes of the runs need not be listed.

    `options` are further columns of partitions and `policy` those of the policy, as SQL. Every tenant with
    unfinished runs has a nudge, unless it was parked at the time `parked_at`.
    """

    runs: Sequence[RunRow] = ()
    cap: int = 1
    scopes: Mapping[str, int | None] = field(default_factory=dict)
    cursor: int = 0
    options: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    policy: Mapping[str, str] = field(default_factory=dict)
    parked_at: str = ""

    @property
    def names(self) -> list[str]:
        return [run.name for run in self.runs]

    def script(self) -> str:
        scopes = {**dict.fromkeys(sorted({run.scope for run in self.runs})), **self.scopes}
        unfinished = Counter(run.scope for run in self.runs if run.state not in _FINISHED)
        lines = [
            *(
                f"DELETE FROM tenantfair_{table}"
                for table in ("run", "schedule", "partition", "policy", "pending")
            ),
            *(f"DELETE FROM tenantfair_{table}" for table in ("nudge", "alarm", "cursor", "roster")),
            "DELETE FROM tenantfair_handover",
            "INSERT INTO tenantfair_policy (id, admission_mode, max_active, configured_max_active,"
            " policy_version, initialized_at, scan_ring_position)"
            f" VALUES (1, 'tenant_fair', {self.cap}, {self.cap}, 1, now(), {self.cursor})",
        ]
        for place, (scope, cap) in enumerate(scopes.items(), start=1):
            lines += [
                "INSERT INTO tenantfair_partition (scope_key, max_active, partition_version)"
                f" VALUES ('{scope}', {cap or 'NULL'}, 1)",
                "INSERT INTO tenantfair_schedule (scope_key, ring_position, unfinished_count)"
                f" OVERRIDING SYSTEM VALUE VALUES ('{scope}', {place}, {unfinished[scope]})",
            ]
        for run in self.runs:
            values = run.values
            lines.append(
                f"INSERT INTO tenantfair_run ({', '.join(values)}) VALUES ({', '.join(values.values())})"
            )
        for column, value in self.policy.items():
            lines.append(f"UPDATE tenantfair_policy SET {column} = {value}")
        for scope, columns in self.options.items():
            for column, value in columns.items():
                lines.append(
                    f"UPDATE tenantfair_partition SET {column} = {value} WHERE scope_key = '{scope}'"
                )
        lines.append(
            "INSERT INTO tenantfair_nudge (ring_position, scope_key)"
            " SELECT turn.ring_position, ring.scope_key"
            " FROM tenantfair_schedule AS ring, tenantfair_turn_of(ring.scope_key) AS turn WHERE ring.in_ring"
        )
        lines.append("PERFORM tenantfair_enlist(scope_key) FROM tenantfair_schedule WHERE in_ring")
        if self.parked_at:
            lines.append(
                "PERFORM tenantfair_park(ARRAY (SELECT ring_position FROM tenantfair_schedule), policy,"
                f" {self.parked_at}, {self.parked_at}) FROM tenantfair_policy AS policy"
            )
        # No identity handed out the positions above: those of new scopes must be beyond them all.
        lines.append("PERFORM setval(pg_get_serial_sequence('tenantfair_schedule', 'ring_position'), 100)")
        return "".join(f"{line};\n" for line in lines)


def runs(**states: str) -> list[RunRow]:
    """Return runs by name: `runs(r1="a queued", r2="b claimed mail")`; a third word is the queue, and a
    scope of `-` is the tenantless one."""
    found = []
    for name, words in states.items():
        scope, state, *queue = words.split()
        changes = {"queue_name": f"'{queue[0]}'"} if queue else {}
        found.append(RunRow(name, "" if scope == "-" else scope, state, changes))
    return found
