"""A task with an `on_end` task, which notes what it is told."""

from tenantfair import runs, task
from tenantfair.exceptions import DoNotRetry

TOLD = []


@task(takes_context=True, retry_limit=7)
def mark(context, name="", *, fails=False):
    TOLD.append((name, context.ended.state))
    error = context.ended.error
    return [context.tenant_id, str(context.ended.run_id), error and error.exception_class_path, fails]


@task(on_end=mark)
def process(name="", *, fails=False):
    if fails:
        raise DoNotRetry("no")


def enqueue(name="", tenant="acme", *, fails=False, **options):
    return runs.enqueue(process, args=[name], kwargs={"fails": fails}, tenant_id=tenant, **options)
