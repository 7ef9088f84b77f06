"""The project of `site_0_5_0`, which now also uses what tenantfair 0.6.0 added."""

import serving

serving.LATER_SETTINGS.setdefault("DEFAULTS", "0.6")
serving.LATER_SETTINGS |= {"ADMIN_SCHEMAS": ["operations"], "DRAIN_TIMEOUT": "auto"}

# ruff: noqa: E402
import site_0_3_0
import site_0_5_0
from site_0_5_0 import *  # noqa: F403

import tenantfair
from tenantfair import runs

site_0_3_0.MANAGE = site_0_3_0.MANAGE.replace(site_0_5_0.__name__, __name__)
site_0_3_0.FINISHED |= {"later end": ["done", "is completed"], "untold end": ["cancelled", "is cancelled"]}


@tenantfair.task(takes_context=True)
def tell(context):
    return f"is {context.ended.state}"


@tenantfair.task(on_end=tell)
def convert():
    return "done"


def populate():
    """Also leave a run whose end is to come, and an end that no worker has seen yet."""
    sent = site_0_5_0.populate()
    runs.enqueue(convert, tenant_id="later end", run_after=site_0_3_0.DAY)
    runs.cancel(runs.enqueue(convert, tenant_id="untold end"), tenant_id="untold end")
    return sent
