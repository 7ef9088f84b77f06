"""Access to one database. `internals` lists the undocumented names of the driver and of Django in use."""

from tenantfair.db.database import Database

__all__ = ["Database"]
