"""The threads that serve one database. Each is a `Service`."""
