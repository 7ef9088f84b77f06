"""`make bench` and `make bench-peers`. docs/explanation/performance.md describes the method."""
