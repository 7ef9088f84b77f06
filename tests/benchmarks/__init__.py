"""`make bench` and `make bench-peers`. internals/benchmarks.md describes the method."""
