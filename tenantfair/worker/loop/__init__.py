"""Runs coroutine tasks on one event loop that they share."""
