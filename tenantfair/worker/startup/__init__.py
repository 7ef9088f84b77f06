"""Checks a starting worker's options, and divides the threads among a command's workers."""
