"""In any order of the checks, Celery has the tasks and the schedules that it has without tenantfair."""

import pytest

from tests.install.projects.project import project_of

pytestmark = pytest.mark.slow

LATE = """
    from shop import app

    def refresh(): pass

    @app.on_after_finalize.connect
    def schedule(sender, **_):
        sender.add_periodic_task(60, sender.task(refresh, name=__name__).s(), name=__name__)
"""
FILES = {
    "settings.py": """
        ROOT_URLCONF = "urls"
        ENGINE = "django.template.backends.django.DjangoTemplates"
        TEMPLATES = [{"BACKEND": ENGINE, "OPTIONS": {"libraries": {"tags": "tags"}}}]
        TENANTFAIR["CELERY"] = {"APP": "shop.app"}
    """,
    "shop.py": """
        from celery import Celery, shared_task
        app = Celery(broker="tenantfair://")

        @app.task(rate_limit="1/s", shared=False)
        def limited(): pass

        @shared_task(rate_limit="1/s")
        def shared(): pass
    """,
    "urls.py": f"{LATE}\n    urlpatterns = []",
    "tags.py": f"{LATE}\n    from django.template import Library; register = Library()",
    "checked.py": LATE,
    "scenes.py": """
        import warnings; warnings.filterwarnings("error", "Task name")
        from django.core import checks
        from shop import app
        from tenantfair import frameworks

        @checks.register
        def of_the_project(**_):
            import checked
            return []

        def found():
            return [name for name in sorted(app.tasks) if name in app.conf.beat_schedule]

        def messages():
            return str(frameworks.enabled()["celery"].check())

        def beat():
            (message,) = frameworks.enabled()["celery"].check()
            assert "rate_limit of shop.limited, shop.shared." in message.msg
            app.loader.import_default_modules()
            return found()

        def worker():
            frameworks.enabled()["celery"].preload()
            return found()
    """,
}


@pytest.mark.parametrize("program", ["beat", "worker"])
def test_a_module_that_only_a_later_check_imports_adds_its_schedule(tmp_path, program):
    with project_of(tmp_path, FILES) as project:
        assert project.evaluate(program) == ["checked", "tags", "urls"]


@pytest.mark.parametrize(
    ("code", "is_late"),
    [
        ("app.finalize(); app.conf.imports = ['checked']", True),
        ("app.finalize(); import checked", True),
        ("import checked; app.finalize()", False),
    ],
)
def test_a_receiver_that_comes_too_late_for_celery_is_reported(tmp_path, code, is_late):
    urls = f"from shop import app; import tags; {code}; urlpatterns = []"
    with project_of(tmp_path, FILES | {"urls.py": urls}) as project:
        assert ("on_after_finalize" in project.evaluate("messages")) is is_late
