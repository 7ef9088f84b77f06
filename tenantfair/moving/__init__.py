"""Moves a tenant's limits, unfinished runs, batches and periodic tasks to another database (decision 0044).

`holds` decides where the tenant may start runs, `transfer` hands its rows over in shipments, and `move` puts
the steps in order. Each step is recorded in the databases, so any process can continue after a kill.
"""

from tenantfair.moving.move import MoveResult, move_tenant

__all__ = ["MoveResult", "move_tenant"]
