"""The list of runs, a run's page, and the actions on runs."""
