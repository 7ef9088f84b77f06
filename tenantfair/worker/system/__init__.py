"""What a worker needs of the operating system: signals, exits, spawning, shared memory and the watchdog."""
