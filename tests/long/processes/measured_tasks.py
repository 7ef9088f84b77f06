"""A task with a metric of its own."""

from prometheus_client import Counter

from tenantfair.compat import task

MAILS = Counter("mails", "Mails sent.")


@task
def mail():
    MAILS.inc()
