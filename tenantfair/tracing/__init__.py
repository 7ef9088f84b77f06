"""The calls into OpenTelemetry and Sentry.

Neither library is imported unless the project has imported it, and an error in either never reaches a run.
"""
