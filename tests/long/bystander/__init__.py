"""Whatever one tenant does, another's runs start once, never fail, and do not wait for it."""
