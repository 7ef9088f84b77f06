from tenantfair.compat import InvalidTask as InvalidTask
from tenantfair.decorator import task as task
from tenantfair.execution import RunContext as RunContext
from tenantfair.processes.process_kinds import process_kind as process_kind
from tenantfair.run_metadata import current_metadata as current_metadata
from tenantfair.run_metadata import metadata as metadata

__version__: str
