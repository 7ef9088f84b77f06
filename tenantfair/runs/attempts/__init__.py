"""What a worker writes about an attempt while it holds the lease."""
