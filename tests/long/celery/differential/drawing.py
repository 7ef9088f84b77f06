"""Draws nested workflows as plain data, so that both sides build the same signatures."""

import random
from itertools import count

KINDS = {"step": 4, "chain": 4, "group": 2, "chord": 3, "replace": 4}
ENDS = {"returns": 30, "retries": 3, "fails": 1}


def draw(seed):
    """Return a workflow: a list of its kind and its parts. Each step has a name of its own."""
    chance, numbers = random.Random(seed), count()

    def one_of(weights):
        return chance.choices(list(weights), list(weights.values()))[0]

    def part(depth, kinds=KINDS):
        kind = one_of(kinds) if depth else "step"
        if kind == "step":
            return [kind, f"{seed}.{next(numbers)}", one_of(ENDS)]
        if kind == "replace":
            return [kind, part(depth - (chance.random() < 0.3), KINDS | {"step": 1, "replace": 1})]
        return [kind, *(part(depth - 1) for _ in range(chance.randint(2, 3)))]

    return part(3, KINDS | {"step": 0})
