"""A private PostgreSQL server and child processes, so that the example runs with nothing installed."""
