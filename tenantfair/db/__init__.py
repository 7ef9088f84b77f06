"""Everything that uses internals of the database driver or of Django's connections."""
