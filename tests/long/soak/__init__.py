"""The soak: every feature at once, on two servers, under disturbances that a seed chooses.

The seed fixes what each actor does and in which order, but not how the actors and the workers interleave.
"""
