"""Works with Django's connection objects of this thread."""
