from tenantfair.compat import InvalidTask as InvalidTask
from tenantfair.current.run_metadata import current_metadata as current_metadata
from tenantfair.current.run_metadata import metadata as metadata
from tenantfair.execution import RunContext as RunContext
from tenantfair.tenant_task import task as task
from tenantfair.utils.process_kinds import process_kind as process_kind

__version__: str
