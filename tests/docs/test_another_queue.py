"""The guide for other backends, followed in a project that has tasks queued in django-tasks-db."""

import re

import pytest

from tests.docs.reader import reading
from tests.docs.test_examples import beside
from tests.support.docs_pages import DOCS, ROOT, blocks, section

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

GUIDE = DOCS / "another-queue.md"
SETTINGS = """
import django
DEBUG, ALLOWED_HOSTS = False, ["*"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "switching"}}
INSTALLED_APPS += ["django_tasks"] * (django.VERSION < (6,)) + ["django_tasks_db"]
TASKS = {"default": {"BACKEND": "django_tasks_db.DatabaseBackend", "QUEUES": ["default", "mail"]}}
LOGGING = {
    "version": 1,
    "handlers": {"out": {"class": "logging.StreamHandler", "stream": "ext://sys.stdout"}},
    "root": {"level": "WARNING", "handlers": ["out"]},
    "loggers": {%s},
}
"""
TASKS = """
from django.tasks import task

@task(queue_name="mail")
def send(text):
    print("sent", text)
    if text == "failing":
        raise ValueError
"""


def test_each_step_does_what_it_says(tmp_path):
    def follow(heading):
        for block in blocks(GUIDE):
            if block.text in section(GUIDE, heading):
                reader.follow(block)
        return reader.output

    def shell(code):
        return reader.run(f'python manage.py shell -v 0 -c "from shop.tasks import send; {code}"', code)

    def work(code):
        shell(code)
        return reader.run("python manage.py tenantfair_worker --batch", code)

    def sent(output):
        return re.findall(r"^sent (\w+)", output, re.MULTILINE)

    with reading(tmp_path, "switching", ROOT) as reader:
        reader.run("django-admin startproject shop .", "before")
        with (tmp_path / "shop/settings.py").open("a") as settings:
            settings.write(SETTINGS % re.search(r"Add `(.*?)` to the `loggers`", GUIDE.read_text())[1])
        (tmp_path / "shop/tasks.py").write_text(beside(TASKS))
        reader.run("python manage.py migrate", "before")
        shell("send.enqueue('old')")

        assert " with 1 thread" in follow("1. Replace the backend")
        said = work("send.enqueue('new'); send.enqueue('failing')")
        assert (sent(said), "completed after" in said, "attempt 1 of 1" in said) == (
            ["new", "failing"],
            True,
            True,
        )

        assert sent(follow("2. Empty the old queue")) == ["old"]
        with pytest.raises(AssertionError, match="prune_db_task_results: error"):
            reader.run("python manage.py prune_db_task_results", "the old pruning")
        assert "tenantfair.W009" not in shell(
            "from django.core.checks import run_checks; print(run_checks(include_deployment_checks=True))"
        )

        follow("3. Turn on tenants")
        with pytest.raises(AssertionError, match=r"no tenant for .*TENANTLESS.*TENANT_MODE"):
            shell("send.enqueue('nobody')")
        assert sent(work("send.using(tenant='acme').enqueue('owned')")) == ["owned"]

        follow("4. Turn on threads")
        follow("5. Turn on retries")
        said = work("send.using(tenant='acme').enqueue('failing')")
        assert ("with 3 threads" in said, "attempt 1 of 4" in said) == (True, True)
