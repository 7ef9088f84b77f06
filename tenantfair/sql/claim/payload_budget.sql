-- The bytes of payloads that a claim returns. The server sends the rows before it commits, so an answer that did not
-- fit into the socket's buffer would keep the claim's locks until the worker has read it.
12288
