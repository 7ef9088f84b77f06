"""Commands that need no database work while one is down, as they do without the app."""

import socket

import pytest

from tests.install.projects.project import project_of

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        down = {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "HOST": "127.0.0.1"}
        down["PORT"] = closed.getsockname()[1]
        files = {
            "settings.py": f"""
                DATABASES["replica"] = {down}
                INSTALLED_APPS += ["shop"]
                TENANTFAIR["CELERY"] = {{"APP": "shop.celery.app"}}
            """,
            "all_down.py": 'from settings import *\nDATABASES["default"] = DATABASES["replica"]',
            "shop/celery.py": 'from celery import Celery\napp = Celery(broker="tenantfair://")',
            "shop/management/commands/greet.py": """
                from django.core.management import BaseCommand
                class Command(BaseCommand):
                    def handle(self, **options):
                        return "hello"
            """,
        }
        with project_of(tmp_path_factory.mktemp("down"), files) as project:
            yield project


@pytest.mark.parametrize("settings", ["settings", "all_down"])
@pytest.mark.parametrize(
    ("line", "said"), [("check", "no issues"), ("makemigrations --check", "No changes"), ("greet", "hello")]
)
def test_a_command_works(project, settings, line, said):
    assert said in project.manage(*line.split(), settings=settings).stdout
