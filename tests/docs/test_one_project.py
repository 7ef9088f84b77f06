"""All guides are followed in one project, in several orders, and none undoes another."""

import random
import re
from copy import deepcopy

import pytest
from django.test import override_settings

from tenantfair import conf
from tests.docs.reader import reading
from tests.docs.test_examples import beside
from tests.support.docs_pages import DOCS, ROOT, blocks, section

README = ROOT / "README.md"
QUICK_START = [block for block in blocks(README) if block.text in section(README, "Quick start")]
GUIDES = [
    DOCS / "develop.md",
    *(
        page
        for folder in ("tasks", "sharing", "running", "on-call")
        for page in sorted(DOCS.glob(f"{folder}/*.md"))
    ),
]
ORDERS = {
    "forwards": GUIDES,
    "backwards": GUIDES[::-1],
    **{f"shuffled {seed}": random.Random(seed).sample(GUIDES, len(GUIDES)) for seed in range(3)},
}
# These describe another kind of project, or need further servers.
LEFT_OUT = "".join(
    section(DOCS / page, heading)
    for page, heading in [
        ("tasks/tenants.md", "A project without tenants"),
        ("running/many-databases.md", "Set it up"),
        ("running/postgresql.md", "Behind PgBouncer"),
    ]
)
QUEUES = {"default", "exports", "sync", "llm", "crm", "slow"}
# A task of each queue is enqueued, after every file of the guides has been imported.
ENQUEUE = """
import pkgutil
from importlib import import_module

import shop
from shop.tasks import book

for module in pkgutil.iter_modules(shop.__path__):
    import_module(f"shop.{module.name}")
for queue in %r:
    book.using(tenant="acme", queue_name=queue).enqueue(queue)
"""


def files(pages):
    chosen = [block for page in pages for block in blocks(page)]
    return [block for block in chosen if block.file and block.is_run and block.text not in LEFT_OUT]


def settings_after(pages):
    names = {"INSTALLED_APPS": [], "MIDDLEWARE": []}  # from startproject
    for block in [*QUICK_START, *files(pages)]:
        if block.file and block.file[0].endswith("settings.py"):
            exec(block.text, names)
    with override_settings(TENANTFAIR=names["TENANTFAIR"]):
        backend = names["TASKS"]["default"]
        return conf.get_settings(), backend | {"QUEUES": set(backend.get("QUEUES", ["default"]))}


def contains(whole, part):
    if isinstance(part, dict):
        return all(key in whole and contains(whole[key], value) for key, value in part.items())
    return set(part) <= set(whole) if isinstance(part, list) else whole == part


@pytest.mark.parametrize("page", GUIDES, ids=lambda page: str(page.relative_to(DOCS)))
def test_no_snippet_replaces_the_projects_own_queues_limits_or_schedules(page):
    """That includes the snippets that no other test can run."""
    keys = ("QUEUE_CAPS", "QUEUE_RATES", "QUEUE_LIMITS", "QUEUE_MAX_WAIT", "PERIODIC")
    own = {
        "TASKS": {"default": {"QUEUES": ["default", "own"], "OPTIONS": {"retry_limit": 1}}},
        "TENANTFAIR": {"QUEUE_TURNS": ["own"], **{key: {"own": 1} for key in keys}},
    }
    for block in blocks(page):
        if block.language == "python" and re.search(r"^(TASKS|TENANTFAIR)\b", block.text, re.MULTILINE):
            names = deepcopy(own) | {"MIDDLEWARE": [], "DATABASES": {"default": {}}}
            exec(block.text, names)

            assert contains(names, own), block.where


@pytest.mark.parametrize("order", ORDERS)
def test_each_order_gives_the_same_settings(order):
    settings, backend = settings_after(ORDERS[order])

    assert (settings, backend) == settings_after(GUIDES)
    assert backend["QUEUES"] == QUEUES
    assert settings.queue_caps == {"exports": 1, "llm": 4, "slow": 3}


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("order", ["forwards", "backwards"])
def test_a_project_with_all_guides_passes_the_checks_and_runs_a_task_of_each_queue(order, tmp_path):
    with reading(tmp_path, "shop", ROOT) as reader:
        reader.environment = {**reader.environment, "METRICS_TOKEN": "a secret"}
        for block in QUICK_START[:3]:  # the project, its settings and its task
            reader.follow(block)
        with (tmp_path / "shop/settings.py").open("a") as file:
            file.write('INSTALLED_APPS += ["shop"]\n')
        for block in files(ORDERS[order]):
            # Several guides write into shop/tasks.py, where a reader keeps what is there.
            with (tmp_path / "shop" / block.file[0].removeprefix("shop/")).open("a") as file:
                file.write(f"\n{beside(block.text)}")
        (tmp_path / "enqueue.py").write_text(ENQUEUE % sorted(QUEUES))

        for command in ("makemigrations shop", "migrate", "check --database default --fail-level WARNING"):
            reader.run(f"python manage.py {command}", order)
        reader.run("python manage.py shell -c 'import enqueue'", order)
        printed = reader.run("python manage.py tenantfair_worker --batch --concurrency 1 --reserve 0", order)

    assert sorted(re.findall(r"booked statement (\w+)", printed)) == sorted(QUEUES)
