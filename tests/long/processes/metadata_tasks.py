"""Tasks that return the metadata which they see."""

from asgiref.sync import sync_to_async

from tenantfair import current_metadata, task


@task(takes_context=True)
def read(context, ballast=None):
    return [context.metadata, current_metadata()]


@task(takes_context=True)
def send(context, ballast):
    read.enqueue()
    return read.call(context)


@task(takes_context=True)
async def send_async(context, ballast):
    await read.aenqueue()
    return await sync_to_async(read.call)(context)
