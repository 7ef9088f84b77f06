"""What is current in a context besides the tenant: metadata, and whose results a lookup finds."""
