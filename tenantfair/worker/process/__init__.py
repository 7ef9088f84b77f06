"""The operating system's side of a worker: signals, exits, reloading, the supervisor and the watchdog."""
