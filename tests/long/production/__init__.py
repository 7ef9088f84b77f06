"""An ordinary production project, installed from the wheel, with the README's settings."""
