"""Gives each task database connections in the state of new ones.

Django's connection objects are discarded after each task, with whatever was stored on them. A PostgreSQL
session that lives on is reset. The next task's connection object takes it over through Django's own
`connect()`, which sets the time zone and the role and sends `connection_created`.

    task, sharing   the sessions of one thread during one attempt
    store           the only store of idle sessions, besides Django's pool
    waiting         the line of tasks that a full server has refused
    reuse           whether a session may serve the next task, and its reset
    pools, turns    how many tasks may be connected, and which is next
    transactions    what a task has left open
"""
