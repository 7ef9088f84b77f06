"""Code that runs with the owner's rights never resolves a name by the caller's `search_path`."""

import re

from tenantfair.sql import manifest

FUNCTIONS = manifest.functions()


def run_as_owner():
    """Return the SECURITY DEFINER functions and all that they call, directly or not."""
    found = [name for name, function in FUNCTIONS.items() if "SECURITY DEFINER" in function.header]
    for name in found:
        called = set(re.findall(r"(\w+)\s*\(", re.sub("--.*", "", FUNCTIONS[name].body)))
        found += sorted(called & FUNCTIONS.keys() - {*found})
    return found


def test_each_function_that_the_owner_runs_pins_its_path():
    """PL/pgSQL resolves the types of variables once in a session, by the path of the first call.

    Any role can make that call. A function in SQL is parsed anew, by the path that it inherits.
    """
    headers = {name: FUNCTIONS[name].header for name in run_as_owner()}
    assert "tenantfair_own_delta" in headers
    # A claim calls this one for many members, so it is spared the cost. It must have no variables.
    assert "DECLARE" not in FUNCTIONS["tenantfair_holds_slots"].body
    del headers["tenantfair_holds_slots"]
    assert not [
        name
        for name, header in headers.items()
        if re.search("SECURITY DEFINER|LANGUAGE plpgsql", header)
        and "SET search_path FROM CURRENT" not in header
    ]
