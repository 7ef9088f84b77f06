"""Creates runs and batches, within their tenants' keys and quotas."""
