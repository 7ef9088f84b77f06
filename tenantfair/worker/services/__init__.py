"""The worker's threads. Each database has one of each `Service`; the `Executor` runs the tasks of all.

A lease passes `Dispatcher._start()`, `Executor.launch()`, `execution.execute()`, `Completer.conclude()` and
`runs.settle()`.
"""
