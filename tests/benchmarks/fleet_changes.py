"""A fleet that grows, is deployed anew and loses its hosts, all under a backlog."""

import time
from collections import Counter

from tests.benchmarks import workers
from tests.benchmarks.fleet import WORKERS, started
from tests.benchmarks.harness import RELEASED_SETTINGS
from tests.benchmarks.report import Row, ratio

_TENANTS = 20
_UNFINISHED = "SELECT count(*) FROM tenantfair_run WHERE finished_at IS NULL"
_HELD = "SELECT (args ->> 1)::integer FROM tenantfair_run WHERE claim_token IS NOT NULL AND claimed_by !~ %s"
# After this long, the last worker must know that it is alone.
_ALONE_SECONDS = 10


class Changes:
    """Starts and stops the commands of a fleet, and keeps its backlog full."""

    def __init__(self, fleet):
        self.fleet, self.bench, self.enqueued = fleet, fleet.bench, 0
        self.exit_codes = []

    def refill(self):
        wanted = 40 * len(self.fleet.commands) - self.fleet.value(_UNFINISHED)
        if wanted > 0:
            self.fleet.client.enqueue_numbered(self.enqueued + 1, wanted, _TENANTS)
            self.enqueued += wanted

    def add(self, number, name, *, released=False):
        for each in range(number):
            self.fleet.commands.append(command := self.bench.beside(self.fleet.client, released=released))
            command.send("work", None, f"--worker-id={name}{each}")
        self.fleet.until(WORKERS, 2 * len(self.fleet.commands), meanwhile=self.refill)

    def replace_all(self, name, *, released):
        """Deploy in two steps, so that both versions work side by side."""
        half = len(self.fleet.commands) // 2
        for step in "ab":
            self.add(half, f"{name}{step}", released=released)
            for _ in range(half):
                self.refill()
                self.exit_codes.append(self.fleet.commands.pop(0).drain())

    def kill_all_but(self, survivor):
        """Kill all but the last command, whose id is `survivor`. Return the runs that the others held."""
        while len(self.fleet.commands) > 1:
            self.fleet.commands.pop(0).kill()
        return {number for (number,) in self.fleet.connection.execute(_HELD, [f"^{survivor}(-|$)"])}

    def starts(self):
        """Wait for the backlog, and return how often each of its runs has started."""
        self.fleet.until(_UNFINISHED, 0)
        lines = workers.read_log(self.fleet.log, 0, self.fleet.commands[0])
        counts = Counter(number for _, number in lines)
        return {number: counts[number] for number in range(1, self.enqueued + 1)}


def changes(bench):
    most, some = bench.size(20, least=3), 2 * bench.size(2)
    # Both versions know these settings.
    with started(bench, 2, **RELEASED_SETTINGS, LEASE_SECONDS=20) as fleet:
        run = Changes(fleet)
        run.add(some - 2, "first")
        run.replace_all("back", released=True)
        run.replace_all("forth", released=False)
        while len(fleet.commands) > 2:
            run.exit_codes.append(fleet.commands.pop(0).drain())
        run.add(most - 2, "more")
        # Otherwise the last command would need minutes for the backlog.
        fleet.until(f"SELECT (({_UNFINISHED}) < {20 * most})::integer", 1)
        held, killed_at = run.kill_all_but(f"more{most - 3}"), time.monotonic()
        starts = run.starts()
        time.sleep(max(killed_at + _ALONE_SECONDS - time.monotonic(), 0))
        last = fleet.mails()
    with started(bench, 1) as one:
        alone = one.mails()
    doubled = {number for number, count in starts.items() if count > 1}
    for what, number in {
        f"of {len(starts)} runs, those that never started": list(starts.values()).count(0),
        f"those that started twice, besides {len(doubled & held)} of killed workers": len(doubled - held),
        f"of {len(run.exit_codes)} drains, those that did not exit with 0": sum(map(bool, run.exit_codes)),
    }.items():
        yield Row(what, number, str(number), at_most=0)
    yield ratio("a mail's wait on the last command", [last.wait], "one command", [alone.wait], at_most=2)
