"""The manual's recipes as one application, on real workers: `python -m tests.long.application`."""
