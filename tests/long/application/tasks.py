"""The application's own task, which joins the recipes for 429, for billing and for a row."""

from shop.billing import record_usage
from shop.exports import mark
from shop.translations import translate

from tenantfair import task

FLOOD, CARELESS, BYSTANDER = "flood", "careless", "bystander"
TOKENS = {FLOOD: 1_000, CARELESS: 100, BYSTANDER: 100}


@task(queue_name="llm", takes_context=True, on_end=mark, retry_limit=10)
def digest(context, row_id):
    tokens = TOKENS[context.tenant_id]
    translate.call({"row": row_id, "tokens": tokens})
    record_usage(context, tokens)
