from tenantfair.compat import InvalidTask as InvalidTask
from tenantfair.decorator import task as task
from tenantfair.execution import RunContext as RunContext
from tenantfair.process_kinds import process_kind as process_kind

__version__: str
