"""Workers prune the runs that are completed or cancelled. The rules of delivery miss a failed one."""

from tenantfair.models import Run
from tests.long.soak.tenants import ALIASES

RETENTION = {"completed": 2, "cancelled": 2}
SETTINGS = {"RETENTION": RETENTION}


def is_settled(soak):
    return not any(Run.objects.using(alias).filter(status__in=RETENTION).exists() for alias in ALIASES)


def rule_old_runs_are_pruned(history):
    for line in history.lines("left"):
        if line.state in RETENTION:
            yield f"{line.run} is {line.state} and was kept"
