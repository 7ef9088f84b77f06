"""Reports to the outside: log records, OpenTelemetry spans and Sentry events.

Neither library is imported unless the project has imported it, and an error in a report never reaches a run.
"""
