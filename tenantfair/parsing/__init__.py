"""Reads the numbers, durations, rates and keys that people write."""
