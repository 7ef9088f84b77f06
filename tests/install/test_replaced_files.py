"""A web process goes on when an upgrade in place takes away the code and the SQL that it started with."""

import shutil

import pytest

from tests.install.sites import running_site
from tests.support.db.domains import scratch_alias
from tests.support.releases import LAST_SITE

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


def test_its_first_requests_need_no_python_or_sql_file(tmp_path):
    with scratch_alias("tf_replaced") as alias:
        with running_site(LAST_SITE, tmp_path / "installer", None, default=alias) as installer:
            installer("install")
        with running_site(LAST_SITE, tmp_path / "web", None, is_copy=True, default=alias) as web:
            package = tmp_path / "web/tenantfair"
            shutil.rmtree(package / "sql")
            for module in package.rglob("*.py"):
                module.write_text("raise RuntimeError('of another version')")
            (package / "migrations/9999_later.py").touch()

            assert web("serve_requests") == ["queued", "queued", "open", "queued"]
            assert web("open_the_admin") == [200]
            web("synchronize")
