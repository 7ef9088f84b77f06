"""Starts what follows a run: the next run of its serial key, a follow-up, or its `on_end`."""
