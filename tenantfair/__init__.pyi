from tenantfair.compat import InvalidTask as InvalidTask
from tenantfair.decorator import task as task
from tenantfair.execution import RunContext as RunContext

__version__: str
