"""Small helpers that know nothing of runs. The supervisor imports some, so this file imports nothing."""
