"""The demo and the log replay: the same load on a FIFO queue and on tenantfair, with real workers."""
