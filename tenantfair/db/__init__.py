"""Everything that uses internals of the database driver."""
