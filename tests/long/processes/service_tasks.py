"""A task that calls a service on loopback."""

import json
import os
from contextlib import closing
from http.client import HTTPConnection

from tenantfair import policy
from tenantfair.compat import task


@task(takes_context=True)
def call(context, port):
    lease = context.running.lease
    facts = {"tenant": lease.tenant_id, "run": str(lease.run_id), "claimed": lease.claimed_at.timestamp()}
    with closing(HTTPConnection("127.0.0.1", port)) as connection:
        connection.request("GET", "/", headers={"Facts": json.dumps(facts | {"pid": os.getpid()})})
        wait = connection.getresponse().getheader("Retry-After")
    if wait:
        policy.pause_queue(lease.queue_name, until=f"{wait}s")
        context.snooze(delay="0s")
