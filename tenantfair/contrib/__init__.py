"""Integrations with other packages. Each module needs its package installed."""
