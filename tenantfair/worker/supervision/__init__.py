"""The processes around a worker: its supervisor, its own process, and the settler after its death."""
