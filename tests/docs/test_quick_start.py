"""The README's quick start, pasted in order into an empty folder, with the package from a wheel."""

import re
import zipfile
from pathlib import Path

import pytest

from tests.docs.reader import reading
from tests.install.project import build_wheel
from tests.support.docs_pages import ROOT, blocks, section

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

README = ROOT / "README.md"


def install(folder: Path) -> Path:
    """Unpack the wheel. Its dependencies are those of this environment, so no index is asked."""
    with zipfile.ZipFile(build_wheel(folder)) as wheel:
        wheel.extractall(folder / "installed")
    return folder / "installed"


def test_the_quick_start_works_as_it_is_written(tmp_path_factory: pytest.TempPathFactory) -> None:
    text, installed = section(README, "Quick start"), install(tmp_path_factory.mktemp("wheel"))
    steps = [block for block in blocks(README) if block.text in text]
    (address,) = re.findall(r"http://127\.0\.0\.1:8000(/[\w/]+)", section(README, "The admin"))

    with reading(tmp_path_factory.mktemp("project"), "shop", installed) as reader:
        for block in steps:
            reader.follow(block)

        assert steps[-1].language == "text", "the quick start ends with what the reader should see"
        assert reader.look_at(address) == f"{installed}/tenantfair/__init__.py 200\n"
        assert reader.interrupt() == 0
