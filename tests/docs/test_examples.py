"""Every example of the documentation is run: Python, SQL and the commands that it shows.

A page's blocks share one namespace and one transaction, which is rolled back; the tutorial and the switch
from another queue have their own tests. Commands of ours that end by themselves are run, others are parsed.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from copy import deepcopy
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest.mock import Mock, patch

import django
import pytest
from django.apps import apps
from django.conf import settings
from django.contrib import admin
from django.core.management import call_command, get_commands, load_command_class
from django.db import connection
from django.test import Client, override_settings
from django.urls import reverse
from django.utils.module_loading import import_string

from tenantfair import frameworks, policy, runs
from tenantfair.checks import check_settings
from tenantfair.claim import claim_due
from tenantfair.compat import task_backends
from tenantfair.db import Database
from tenantfair.exceptions import RunNotFound
from tenantfair.models import Batch, Partition, PeriodicTask, Run
from tenantfair.monitoring import prometheus, read
from tenantfair.periodic.by_hand import fire_row
from tenantfair.testing import drain
from tests.support.docs_pages import DOCS, ROOT, TUTORIAL, Block, blocks, pages
from tests.support.factories import worker_status
from tests.support.tasks import add

pytestmark = pytest.mark.slow

EXAMPLES = [page for page in pages() if page not in (TUTORIAL, DOCS / "another-queue.md") and blocks(page)]
RUN_HERE = {"tenantfair_caps", "tenantfair_explain", "tenantfair_inspect", "tenantfair_prune"}
SHOWN_ONLY = {"text", "ini", "yaml"}

# Settings that cannot change under a running process; what is added to DATABASES is looked up by alias only.
FIXED = ("DATABASES", "INSTALLED_APPS", "MIDDLEWARE")
CHANGEABLE = ("TASKS", "TENANTFAIR")

_COMMAND = re.compile(r'manage\.py"?,? "?(?P<words>\w+.*)')


class Page:
    """Runs the blocks of one page in order."""

    def __init__(self, page: Path, stack: ExitStack) -> None:
        self.stack = stack
        self.said: list[dict[str, Any]] = []
        self.main = self.module(f"docs_{page.stem.replace('-', '_')}")

    def run(self, block: Block) -> None:
        match block.language:
            case "python":
                self.python(block)
            case "sql":
                self.sql(block)
            case "sh":
                for command in block.commands:
                    self.shell(command, block.where)
            case shown:
                assert shown in SHOWN_ONLY, f"{block.where}: nobody runs {shown}"
                for found in _COMMAND.finditer(block.text):
                    parse(shlex.split(re.sub(r'[",\]]+', " ", found["words"])), block.where)

    def python(self, block: Block) -> None:
        code = compile(beside(block.text), block.where, "exec")
        if block.file is None:
            exec(code, vars(self.main))
        elif block.file[0].endswith("settings.py"):
            self.settings(code)
        elif block.file[0] == "shop/models.py":
            self.models(code, sys.modules["shop.models"] if block.file[1] else self.module("shop.models"))
        else:
            module = self.module(block.file[0].removesuffix(".py").replace("/", "."))
            if block.file[0].endswith("urls.py"):
                vars(module)["urlpatterns"] = []
            exec(code, vars(module))

    def models(self, code: Any, module: ModuleType) -> None:
        """Define models without an installed app, and give them tables until the page ends."""
        with patch.object(apps, "get_containing_app_config", return_value=Mock(label="shop")):
            exec(code, vars(module))
        for model in apps.all_models.pop("shop").values():
            with connection.schema_editor() as editor:
                editor.create_model(model)
            self.stack.callback(Database("default").raw, f"DROP TABLE {model._meta.db_table}")

    def settings(self, code: Any) -> None:
        """Put a page's settings in force for the rest of it."""
        before: dict[str, Any] = {name: getattr(settings, name) for name in (*FIXED, *CHANGEABLE)}
        namespace = deepcopy(before)
        exec(code, namespace)
        for alias in namespace["DATABASES"].keys() - settings.DATABASES.keys():
            settings.DATABASES[alias] = namespace["DATABASES"][alias]
            self.stack.callback(settings.DATABASES.pop, alias)
        said = {
            name: namespace[name] for name in namespace if name in CHANGEABLE or name.startswith("CELERY_")
        }
        self.said.append(said)
        self.stack.enter_context(override_settings(**said))
        for framework in frameworks.enabled().values():
            framework.ready()

    def check_settings(self, allowed=()) -> None:
        """What each block of settings says can work, each backend of TASKS and dotted path included."""
        for said in self.said:
            with override_settings(**said):
                assert [each for each in check_settings(None) if each.id not in allowed] == []
                for alias in said["TASKS"]:
                    assert list(task_backends[alias].check()) == []
                path = said["TENANTFAIR"].get("TENANT_FROM_REQUEST")
                assert path is None or callable(import_string(path))

    def module(self, name: str) -> ModuleType:
        """Return a new module under `name`, importable until the page ends, with the packages above it."""
        for parent in [*[name[: dot.start()] for dot in re.finditer(r"\.", name)], name]:
            if parent not in sys.modules or parent == name:
                sys.modules[parent] = ModuleType(parent)
                sys.modules[parent].__path__ = []
                self.stack.callback(sys.modules.pop, parent, None)
        return sys.modules[name]

    def sql(self, block: Block) -> None:
        with connection.cursor() as cursor:
            cursor.execute(re.sub(r"^(BEGIN|COMMIT);$", "", block.text, flags=re.MULTILINE), None)

    def shell(self, command: str, where: str) -> None:
        words = shlex.split(command)
        match words:
            case ["make", *targets]:
                done = subprocess.run(["make", "-n", *targets], cwd=ROOT, capture_output=True, check=False)
                assert done.returncode == 0, f"{where}: {done.stderr.decode()}"
            case ["python", "manage.py", *_]:
                for part in command.split(" && "):
                    parse(shlex.split(part, comments=True)[2:], where)
            case (
                ["python", "-m", "pip", "install", *_]
                | ["django-admin", "startproject", *_]
                | ["createdb", _]
            ):
                pass
            case _:
                pytest.fail(f"{where}: nobody runs {command!r}")


def parse(words: list[str], where: str) -> None:
    """Have Django parse a command line, and run the command if it is one of `RUN_HERE`."""
    name, *arguments = words
    app = get_commands().get(name)
    assert app is not None, f"{where}: there is no command {name}"
    command = load_command_class(app, name) if isinstance(app, str) else app
    try:
        options = vars(command.create_parser("manage.py", name).parse_args(arguments))
    except SystemExit:
        pytest.fail(f"{where}: wrong usage of {' '.join(words)}")
    if name in RUN_HERE and options["database"] is None:
        call_command(name, *arguments)


def beside(text: str) -> str:
    """Return the text with the framework by its name in this environment: Django's own, or the backport's."""
    return text if django.VERSION >= (6,) else text.replace("django.tasks", "django_tasks")


@pytest.mark.django_db
@pytest.mark.parametrize("page", EXAMPLES, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_examples_of_a_page_work(page: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("METRICS_TOKEN", "a secret")
    policy.synchronize()
    with ExitStack() as stack:
        running = Page(page, stack)
        for block in blocks(page):
            if block.is_run:
                running.run(block)
        running.check_settings()


@pytest.mark.parametrize("page", EXAMPLES, ids=lambda page: str(page.relative_to(ROOT)))
def test_the_settings_of_a_page_can_follow_those_of_the_quick_start(page: Path, monkeypatch) -> None:
    def of_settings(page):
        return [each for each in blocks(page) if each.file and each.file[0].endswith("settings.py")]

    monkeypatch.setenv("METRICS_TOKEN", "a secret")
    namespace = {"INSTALLED_APPS": [], "MIDDLEWARE": []}  # from startproject
    for block in [of_settings(ROOT / "README.md")[0], *(each for each in of_settings(page) if each.is_run)]:
        exec(beside(block.text), namespace)

    assert "tenantfair" in namespace["INSTALLED_APPS"]


@pytest.mark.parametrize("page", pages(), ids=lambda page: str(page.relative_to(ROOT)))
def test_a_block_that_is_not_run_says_why(page: Path) -> None:
    for block in blocks(page):
        assert block.is_run or re.fullmatch(r"no-test: \w.{15,}", block.note or ""), block.where


@pytest.mark.django_db
def test_the_grants_are_enough_for_each_role() -> None:
    """As the roles page says: one role enqueues, one works, one prunes and sets caps."""
    policy.synchronize()
    with connection.cursor() as cursor:
        for block in blocks(DOCS / "reference/databases.md"):
            if block.language == "sql" and "GRANT" in block.text:
                cursor.execute(block.text, None)

        cursor.execute("SET ROLE shop_web")
        run_id = runs.enqueue(add, args=[1], tenant_id="acme")
        list(prometheus.samples(read(), top_tenants=1))
        cursor.execute("SET ROLE shop_worker")
        policy.limit_queue("default", cap=1, rate="1/s")
        policy.pause_queue("default", until="1s")
        assert drain(now="2s")
        cursor.execute("SET ROLE shop_admin")
        policy.put_override("acme", 2)
        policy.configure("acme", weight=2, parent="holding")
        policy.pause_queue("imports")
        policy.pause_task(add)
        call_command("tenantfair_inspect", "--tenant", "acme")
        call_command("tenantfair_health", "--min-workers=0")
        call_command("tenantfair_prune", "--older-than", "0s")
        runs.retry_many(tenant_id=runs.ALL_TENANTS, state="failed")
        assert runs.remove_tenant("acme").removed
        cursor.execute("SET ROLE shop_web")
        with pytest.raises(RunNotFound):
            runs.get(run_id)
        cursor.execute("RESET ROLE")


@pytest.mark.django_db
def test_the_grants_are_enough_for_the_fifo_engine(settings) -> None:
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    policy.synchronize()
    page = DOCS / "reference/databases.md"
    further = re.search(r"FIFO engine also needs `(\w+)` on `(\w+)` and `(\w+)`", page.read_text())
    run_id = runs.enqueue(add, args=[1])
    with connection.cursor() as cursor:
        for block in blocks(page):
            if block.language == "sql" and "GRANT" in block.text:
                cursor.execute(block.text, None)
        cursor.execute("GRANT {} ON {}, {} TO shop_worker".format(*further.groups()))

        cursor.execute("SET ROLE shop_worker")
        assert [lease.run_id for lease in claim_due(1, allow_in_transaction=True).leases] == [run_id]
        cursor.execute("RESET ROLE")


@pytest.mark.django_db
def test_the_grants_are_enough_for_the_admin(admin_client: Client) -> None:
    """The role that serves the admin has the rights of two roles. Neither needs those for moves."""
    policy.synchronize()
    policy.put_override("acme", 2)
    worker_status(queues=["default"])  # an explanation then reads the cursor of those queues
    run_id = runs.enqueue(add, args=[1], tenant_id="acme")
    runs.enqueue_batch([runs.NewRun(task=add, args=[1])], tenant_id="globex")
    row = PeriodicTask.objects.create(tenant="acme", name="a", task=add.module_path, args=[1], cron="@daily")
    urls = [
        reverse(f"admin:tenantfair_{model._meta.model_name}_changelist")
        for model in admin.site._registry
        if model._meta.app_label == "tenantfair"
    ]
    urls += [
        reverse(f"admin:tenantfair_{model._meta.model_name}_change", args=[model.objects.earliest("pk").pk])
        for model in (Run, Batch, Partition, PeriodicTask)
    ]
    with connection.cursor() as cursor:
        for block in blocks(DOCS / "reference/databases.md"):
            if block.language == "sql" and "GRANT" in block.text and "shop_worker" not in block.text:
                cursor.execute(block.text, None)
        cursor.execute("GRANT SELECT ON auth_user, django_session, django_content_type TO shop_web")
        cursor.execute("GRANT shop_admin TO shop_web")
        cursor.execute("SELECT tenantfair_fold(); SET ROLE shop_admin")
        assert runs.explain(run_id).max_other_starts is not None

        cursor.execute("SET ROLE shop_web")
        assert {admin_client.get(url, follow=True).status_code for url in urls} == {200}
        assert fire_row(row, using="default") == {"new": 1}
        cursor.execute("RESET ROLE")
