"""Steps two or three sessions through the real SQL in many orders, and checks every committed state.

`gates` pauses the installed functions at their markers, `actors` are the sessions, `stage` moves one of them
at a time, `explore` chooses the orders, and `specs` list the operations that race and their allowed outcomes.
"""
