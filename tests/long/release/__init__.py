"""The checks of a release that are too long for every change."""
