"""Fixtures for all tests, their order, and the division into fast ones, slow ones and variants."""

from __future__ import annotations

import gc
import re
import threading
from collections.abc import Iterator
from datetime import timedelta
from hashlib import sha256
from pathlib import Path

import hypothesis
import pytest

from tenantfair.db import wakeups
from tests.support.claims import ClaimDomain, open_claim_domain
from tests.support.db.emptying import deleting_instead_of_flushing
from tests.support.db.many_databases import east  # noqa: F401 - a fixture
from tests.support.db.templates import drop_databases
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.ends import TOLD

pytest.register_assert_rewrite("tests.support.randomized.model_check")

SLOW_FOLDERS = [Path(__file__).with_name(name) for name in ("long", "benchmarks")]
SLOW_MODULE = re.compile(r"^pytestmark = \[?\s*pytest\.mark\.slow\b", re.MULTILINE)
VARIANTS, DEFERRED = (
    re.findall(r"^(\w\S*) *(.*)", Path(__file__).with_name(name).read_text(), re.MULTILINE)
    for name in ("variants.txt", "deferred.txt")
)
COSTLY = {
    Path(__file__).parent / path
    for path in re.findall(r"^\w\S*", Path(__file__).with_name("costly.txt").read_text(), re.MULTILINE)
}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--shuffle", type=int, metavar="SEED", help="shuffle the modules, and the tests of each")


def pytest_configure(config: pytest.Config) -> None:
    """Make Hypothesis try the same examples in every run, however slow the machine is."""
    hypothesis.settings.register_profile(
        "seeded",
        derandomize=config.getoption("hypothesis_seed") is None,
        database=None,
        deadline=None,
        suppress_health_check=[hypothesis.HealthCheck.too_slow],
    )
    hypothesis.settings.load_profile("seeded")


@pytest.hookimpl(trylast=True)  # after pytest-django, which sorts the tests by their use of the database
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Shuffle by a hash of each name, so that a selection keeps the order that it has in the whole suite."""
    if (seed := config.getoption("shuffle")) is None:
        return

    def position(name: str) -> bytes:
        return sha256(f"{seed} {name}".encode()).digest()

    items.sort(key=lambda item: (position(item.nodeid.partition("::")[0]), position(item.nodeid)))


def pytest_collection_finish() -> None:
    """Keep the garbage collector from going through all modules and collected tests again and again."""
    gc.collect()
    gc.freeze()


def pytest_itemcollected(item: pytest.Item) -> None:
    if any(item.path.is_relative_to(folder) for folder in SLOW_FOLDERS):
        item.add_marker(pytest.mark.slow)
    for_release = VARIANTS if _is_selection(item.config) else VARIANTS + DEFERRED
    if item.get_closest_marker("slow") and any(
        item.nodeid.startswith(f"tests/{path}") and re.search(names, item.name) for path, names in for_release
    ):
        item.add_marker(pytest.mark.variant)
    if _counts_as_slow(item.path, item.config):
        item.add_marker(pytest.mark.slow)


def _counts_as_slow(path: Path, config: pytest.Config) -> bool:
    """Return whether `path` is in costly.txt, and the tests were selected neither by path nor by name."""
    return not _is_selection(config) and path in COSTLY


def _is_selection(config: pytest.Config) -> bool:
    return bool(config.option.file_or_dir or config.option.keyword)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep `make test` from importing slow modules: one imports playwright, another downloads tests."""
    if config.option.markexpr != "not slow":
        return None
    if collection_path.match("test_*.py") and SLOW_MODULE.search(collection_path.read_text("utf-8")):
        return True
    return True if collection_path in SLOW_FOLDERS or _counts_as_slow(collection_path, config) else None


@pytest.fixture(scope="session", autouse=True)
def _clean_databases() -> Iterator[None]:
    with deleting_instead_of_flushing():
        yield
    drop_databases()


@pytest.fixture(autouse=True)
def _no_silenced_wakeups() -> None:
    """Keep an earlier test from costing a test its wake-up."""
    wakeups._silent_until.clear()


@pytest.fixture(autouse=True)
def _no_worker_left_running() -> Iterator[None]:
    """Fail the test that leaves a worker's threads, whose sessions keep the database from being dropped."""
    earlier = set(threading.enumerate())
    yield
    for thread in set(threading.enumerate()) - earlier:
        if thread.name == "tenantfair-heartbeat":
            thread.join(LONGEST_WAIT_SECONDS)
            assert not thread.is_alive(), "the test has left a worker's threads running"


@pytest.fixture
def domain(db: None) -> Iterator[ClaimDomain]:
    """An empty domain in mode tenant_fair with a cap of 10, cleared after the test."""
    with open_claim_domain() as found:
        yield found


@pytest.fixture
def told() -> list[tuple[str, str]]:
    """The name and the state of each end, in the order in which `tests.support.ends.mark` hears of them."""
    TOLD.clear()
    return TOLD


@pytest.fixture
def unshared_threads(settings):
    """Let one tenant take all threads of a worker."""
    settings.TENANTFAIR = settings.TENANTFAIR | {"SHARE": "starts"}


@pytest.fixture
def long_backoffs(monkeypatch):
    """Put off an abandoned run for minutes, so that it is not due again however slow the test is."""
    monkeypatch.setattr("tenantfair.runs.outcomes._ABANDON_BASE", timedelta(minutes=10))


@pytest.fixture
def small_payloads(settings):
    """Lower the limit of payloads to 256 KiB, which is quicker to exceed."""
    settings.TENANTFAIR = {**settings.TENANTFAIR, "MAX_PAYLOAD_BYTES": 256 * 1024}
