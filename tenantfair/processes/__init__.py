"""Knows the system's processes. The supervisor and settings import this, so it must not import Django."""
