"""The pages of periodic tasks."""
