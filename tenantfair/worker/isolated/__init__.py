"""Runs an attempt alone in a child process, where it can harm no other run (decision 0048).

The worker keeps the lease and stores the outcome. `isolator` decides which runs go there, `attempt` follows
one from a task thread, `launcher` forks the process or takes it from `interpreters`, and `child` is what runs
in it.
"""
