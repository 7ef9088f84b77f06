"""tenantfair with the tasks of `memory`."""

from tests.benchmarks.adapters.large import need, run  # noqa: F401
from tests.benchmarks.adapters.ours import install, is_whole, runs, task, work  # noqa: F401


@task
def large(kind):
    run(kind)


def enqueue_large(kind, number):
    """Small tasks belong to many tenants, so that they reach the reserve too."""
    tenants = [f"t{n}" if kind == "small" else "large" for n in range(number)]
    runs.enqueue_many(runs.NewRun(task=large, args=[kind], tenant_id=tenant) for tenant in tenants)
