"""The tutorial, followed to the letter: its files in an empty folder, its commands on a real server."""

import re
from pathlib import Path

import pytest

from tests.docs.reader import reading
from tests.support.docs_pages import ROOT, TUTORIAL, blocks

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


def test_the_tutorial_works_as_it_is_written(tmp_path: Path) -> None:
    (address,) = re.findall(r"http://127\.0\.0\.1:8000(/[\w/]+)", TUTORIAL.read_text(encoding="utf-8"))

    with reading(tmp_path, "fairshop", ROOT) as reader:
        for block in blocks(TUTORIAL):
            if block.is_run:
                reader.follow(block)

        assert "reserves no thread" not in reader.logged
        reader.wait_for("... started on 'default' with 3 reserved threads\n")
        assert reader.look_at(address).endswith(" 200\n")
        assert reader.interrupt() == 0
