"""The snippets of the last release's manual run on today's code, after the changelog's upgrade steps."""

from contextlib import ExitStack
from dataclasses import replace

import pytest
from django.db import transaction

from tenantfair import policy
from tests.docs.reader import reading
from tests.docs.test_examples import Page
from tests.support import releases
from tests.support.docs_pages import ROOT, blocks, section

pytestmark = pytest.mark.slow

# Each exception: the words of its upgrade step in the changelog, a snippet's text, and what that becomes.
UPGRADE_STEPS = []


@pytest.fixture(scope="module")
def manual(tmp_path_factory):
    folder = tmp_path_factory.mktemp("manual")
    try:
        for path in ("README.md", "docs"):
            releases.extract(releases.LAST_RELEASE, folder, path)
    except releases.ReleaseMissing as reason:
        pytest.skip(str(reason))
    return folder


def upgraded(manual, page, within=None):
    for block in blocks(page):
        text = block.text
        for _, old, new in UPGRADE_STEPS:
            text = text.replace(old, new)
        if block.is_run and (within is None or block.text in within):
            yield replace(block, page=ROOT / page.relative_to(manual), text=text)


def test_each_exception_is_in_that_manual_and_names_its_step(manual):
    changes = (ROOT / "CHANGELOG.md").read_text().partition(f"## {releases.LAST_RELEASE} ")[0]
    snippets = "".join(block.text for page in manual.rglob("*.md") for block in blocks(page))

    assert [step for step, old, _ in UPGRADE_STEPS if step not in changes or old not in snippets] == []


@pytest.mark.django_db
def test_the_examples_of_each_page_work(manual, monkeypatch):
    monkeypatch.setenv("METRICS_TOKEN", "a secret")
    pages = [page for page in sorted(manual.rglob("*.md")) if page.stem not in ("tutorial", "another-queue")]
    assert len(pages) > 40
    for page in pages:
        with transaction.atomic():
            policy.synchronize()
            with ExitStack() as stack:
                running = Page(page, stack)
                for block in upgraded(manual, page):
                    running.run(block)
                running.check_settings(allowed={"tenantfair.W013"})
            transaction.set_rollback(True)


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("page", "database"), [("README.md", "shop"), ("docs/tutorial.md", "fairshop")])
def test_the_quick_start_and_the_tutorial_work(manual, tmp_path, page, database):
    within = section(manual / page, "Quick start") if page == "README.md" else None

    with reading(tmp_path, database, ROOT) as reader:
        for block in upgraded(manual, manual / page, within):
            reader.follow(block)

        assert reader.interrupt() == 0
