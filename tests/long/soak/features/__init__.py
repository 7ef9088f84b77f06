"""The features of the soak. Every module here is one, and may define any of these:

SETTINGS          keys for `TENANTFAIR`
prepare(soak)     runs once, before the workers start
act_*(soak, rng)  each runs in a thread of its own, for as long as `soak.rounds()` lasts
is_settled(soak)  is called after the last action, until it returns true
inspect(soak)     writes down what the databases hold at the end
rule_*(history)   yields a sentence for each violation
"""

import pkgutil
from importlib import import_module


def find(prefix):
    """Return what the features define under names that begin with `prefix`, by "feature.name"."""
    return {
        f"{module.name}.{name}": value
        for module in pkgutil.iter_modules(__path__)
        for name, value in vars(import_module(f"{__name__}.{module.name}")).items()
        if name.startswith(prefix)
    }


def violations(history):
    """Return the violations of each rule that has any."""
    return {name: found for name, rule in find("rule_").items() if (found := list(rule(history)))}
