"""A thread can list and close its connections while other threads add aliases."""

import re
from collections import UserDict

import pytest
from django.db import connections

from tenantfair.utils.own_connections import close_own_connections, own_connections
from tests.support.releases import ROOT


def test_an_alias_that_is_added_meanwhile_does_not_stop_the_closing(monkeypatch):
    class Alias(str):
        """Adds an alias whenever Django looks for this one's connection, as another thread may."""

        def __hash__(self):
            aliases[f"added_{len(aliases)}"] = {}
            return super().__hash__()

    aliases, closed = dict(connections.settings), []
    aliases[Alias("other")] = {}
    monkeypatch.setattr(connections["default"], "close", lambda: closed.append("default"))
    with monkeypatch.context() as patched:
        patched.setattr(connections, "settings", aliases)
        with pytest.raises(RuntimeError, match="changed size"):
            connections.close_all()

        close_own_connections()

    assert closed == ["default"]


def test_the_aliases_stay_in_a_mapping_of_the_projects_own(monkeypatch):
    class Aliases(UserDict):
        """Notes its contents. `UserDict.copy()` empties it for a moment, which other threads would see."""

        def __setattr__(self, name, value):
            sizes.append(len(value))
            super().__setattr__(name, value)

    sizes, default = [], connections["default"]
    with monkeypatch.context() as patched:
        patched.setattr(connections, "settings", Aliases(connections.settings))
        sizes.clear()

        assert default in own_connections()

    assert 0 not in sizes


def test_no_thread_beside_a_task_loops_over_djangos_own_aliases():
    loops = re.compile(r"\bconnections\.(close_all|all)\b|for \w+ in connections\b")
    files = [
        path
        for name in ("core", "db", "execution", "runs", "worker")
        for path in (ROOT / "tenantfair" / name).rglob("*.py")
    ]

    # These two run before their process has a task.
    assert {path.name for path in files if loops.search(path.read_text())} == {"launcher.py", "roles.py"}
