"""Knows the processes of the system. The watchdog and settings import this, so it must not import Django."""
