"""Batches: runs of one tenant that are counted together, and the stages that follow them (decision 0050).

The database counts the members and inserts each stage. These modules validate, read and mark batches.
"""
