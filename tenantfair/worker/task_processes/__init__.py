"""Runs attempts in task processes: children of the worker that make one attempt at a time (decision 0048).

The worker keeps the lease and stores the outcome. `isolator` decides which runs go there, `pool` keeps the
processes, `launcher` starts them, `attempt` follows a run from a thread, and `child` runs in the process.
"""
