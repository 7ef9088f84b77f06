"""A database of 0.3.0 or later migrates whole. `test_upgrade_from_0_2_0` covers the older features."""

import pytest

from tests.install.sites import running_site, without_additions
from tests.support.db.domains import migrate, scratch_alias
from tests.support.releases import SITES, since

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


@pytest.mark.parametrize("release", since("0.3.0"))
def test_open_batches_chords_and_held_runs_read_the_same_and_a_new_worker_finishes_them(tmp_path, release):
    with (
        scratch_alias("tf_upgrade") as alias,
        running_site(SITES[release], tmp_path / "old", release, default=alias) as old,
        running_site(SITES[release], tmp_path / "new", None, default=alias) as new,
    ):
        old("install")
        sent, released = old("populate"), old("read_back")
        half_done = {
            name for name, each in released["batches"].items() if each["completed"] and each["unfinished"]
        }
        assert half_done == {"open batch", "second stage", "celery chord", "celery replaced"}

        migrate(alias)
        assert without_additions(new("read_back"), released) == released
        assert new("open_the_admin") == [200]

        new("finish", sent)
        new("succeed", "tenantfair_doctor")
