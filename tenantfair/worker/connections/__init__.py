"""The worker's own database connections, and whether their database takes writes."""
