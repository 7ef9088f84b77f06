"""A location has the project's innermost line, also if the project is installed like a library."""

import threading

import pytest

from tenantfair.execution import locations


def location_in(*files):
    """Call through one function in each of these files, and describe those calls."""
    frames = []

    def call():
        frames.extend(locations.of_thread(threading.get_ident())[-len(files) - 2 : -2])
        return locations.describe(frames)

    for path, module in reversed(files):
        scope = {"__name__": module, "inner": call}
        exec(compile("def step(password='secret'):\n    return inner()", path, "exec"), scope)
        call = scope["step"]
    return call()


WORKER = ("/env/site-packages/tenantfair/backend.py", "tenantfair.backend")
CLIENT = ("/env/site-packages/requests/api.py", "requests.api")
SOCKET = ("/usr/lib/python3/socket.py", "socket")


@pytest.mark.parametrize("folder", ["/srv", "/env/site-packages"])
def test_the_projects_innermost_line_is_named_with_the_call_that_it_makes(folder):
    project = [(f"{folder}/shop/{name}.py", f"shop.{name}") for name in ("tasks", "mail")]

    found = location_in(WORKER, *project, CLIENT, CLIENT, SOCKET)

    assert found == f"{folder}/shop/mail.py:2 in step, inside requests.api.step > socket.step"


def test_without_any_of_the_projects_code_the_place_is_unknown():
    assert location_in(WORKER, SOCKET) == locations.UNKNOWN


def test_a_location_is_one_short_line():
    found = location_in((f"/srv/{'a' * 5000}\n.py", "shop"))

    assert found.isprintable()
    assert len(found) < 200


def test_no_attribute_of_another_awaitable_is_read():
    class Proxy:
        def __await__(self):
            return self

        def __next__(self):
            return None

        def close(self): ...

        def __getattr__(self, name):
            raise KeyError(name)

    async def call():
        await Proxy()

    (coroutine := call()).send(None)

    assert locations.of_coroutine(coroutine, 0, None) == [coroutine.cr_frame]
