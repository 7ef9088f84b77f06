"""Mutation tests: each mutant breaks one safety rule in one function, and a named test must notice.

`python -m tests.long.mutants` runs them all. The mutants are listed in `catalog`.
"""
