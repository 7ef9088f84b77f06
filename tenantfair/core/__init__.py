"""Checks and formats what callers pass: arguments, payloads, task options and exceptions.

Nothing here imports a model or queries a database, so `@task` can use it while apps are loading.
"""
