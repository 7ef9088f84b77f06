"""Tells the project about runs, through its receivers, hooks and logs."""
