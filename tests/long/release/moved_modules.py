"""Points the last release's tests at the private modules that have moved since."""

import re

# Below `tenantfair`. Empty it when a release is opened.
MOVED = {
    "runs.enqueuing": "runs.enqueuing.creating",
    "runs.unique_keys": "runs.enqueuing.unique_keys",
    "runs.backlog": "runs.enqueuing.backlog",
    "runs.arrivals": "runs.enqueuing.moved_tenants",
    "runs.running": "runs.attempts.leases",
    "runs.finishing": "runs.attempts.finishing",
    "runs.progress": "runs.attempts.progress",
    "runs.isolating": "runs.attempts.isolating",
    "runs.sparing": "runs.attempts.outages",
    "runs.searching": "runs.reading.searching",
    "runs.owners": "runs.reading.owners",
    "runs.explaining": "runs.explanation.diagnosis",
    "runs.blockers": "runs.explanation.blockers",
    "runs.capacity": "runs.explanation.capacity",
    "runs.key_backlogs": "runs.explanation.key_backlogs",
    "runs.manage": "runs.actions.single",
    "runs.bulk": "runs.actions.bulk",
    "runs.selection": "runs.actions.selection",
    "runs.removal": "runs.actions.removal",
    "runs.serial_keys": "runs.successors.serial_keys",
    "runs.follow_ups": "runs.successors.follow_ups",
    "runs.turns": "runs.successors.tenant_rounds",
    "runs.upkeep": "runs.upkeep.passes",
    "runs.pruning": "runs.upkeep.pruning",
    "runs.expiring": "runs.upkeep.expiring",
    "runs.hooks": "runs.notifying.hooks",
    "runs.announcing": "runs.notifying.announcing",
    "runs.log_facts": "runs.notifying.log_facts",
    "runs.batches.actions": "runs.actions.batches",
    "runs.batches.creating": "runs.enqueuing.batches",
    "worker.connections": "worker.connections.own",
    "worker.shared_connection": "worker.connections.shared",
    "worker.availability": "worker.connections.availability",
    "worker.preflight": "worker.startup.preflight",
    "worker.starvation": "worker.startup.starvation",
    "worker.splitting": "worker.startup.reserve_split",
    "worker.helpers": "worker.helper_threads",
    "worker.marks": "worker.isolation_marks",
    "worker.losses": "worker.lost_leases",
    "worker.ahead": "worker.claim_ahead",
    "worker.limits": "worker.settings_sync",
}
_IMPORT = re.compile(r"^( *)from tenantfair\.([\w.]+) import (\([^)#]*\)|[\w, ]+)", re.MULTILINE)


def follow(source):
    """Return Python source with today's paths. An imported module keeps its local name."""
    for old, new in MOVED.items():
        source = re.sub(rf"\btenantfair\.{re.escape(old)}\b", f"tenantfair.{new}", source)
    return _IMPORT.sub(_split, source)


def _split(found):
    indent, package, names = found.groups()
    imports = [words for each in names.strip("()").split(",") if (words := each.split())]
    paths = {words[-1]: f"{package}.{words[0]}" for words in imports}
    if MOVED.keys().isdisjoint(paths.values()):
        return found[0]
    return "\n".join(
        "{}from tenantfair.{} import {} as {}".format(indent, *MOVED.get(path, path).rsplit(".", 1), name)
        for name, path in paths.items()
    )
