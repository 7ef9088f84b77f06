"""Cancels, retries, signals and removes. None of this needs a lease."""
