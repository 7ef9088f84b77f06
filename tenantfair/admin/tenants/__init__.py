"""The list of tenants, a tenant's page, and the actions on tenants."""
