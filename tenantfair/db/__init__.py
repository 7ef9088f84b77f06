"""Access to one database. Only this package uses internals of the driver or of Django's connections."""

from tenantfair.db.database import Database

__all__ = ["Database"]
