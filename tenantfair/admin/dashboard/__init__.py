"""The dashboard: what is wrong now, the totals, the activity, and the tenants and runs that stand out."""
