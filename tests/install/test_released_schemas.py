"""The schema of each release, made by its own code, migrates to exactly that of a new database."""

import subprocess
from io import StringIO

import pytest
from django.core.management import call_command
from django.db import connection
from psycopg.conninfo import make_conninfo

from example_project.devserver.postgres import find_binaries
from tenantfair import schema
from tests.install.sites import install_release
from tests.support.db.domains import migrate, scratch_alias, scratch_domain
from tests.support.releases import LAST_MIGRATIONS, LAST_RELEASE

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

SCHEMA = "tf_released"
RELEASES = {migration: release for release, migration in LAST_MIGRATIONS.items()}.values()


def client(program, *arguments, script=None):
    params = connection.get_connection_params()
    address = {key: params[key] for key in ("dbname", "user", "password", "host", "port") if key in params}
    database = make_conninfo(**address, options=f"-c search_path={SCHEMA},public")
    command = [find_binaries() / program, *arguments, "--dbname", database]
    done = subprocess.run(command, input=script, text=True, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def pg_dump(name=SCHEMA):
    # Two lines have a random key.
    return [line for line in client("pg_dump", "-s", "-n", name).splitlines() if not line.startswith("\\")]


@pytest.fixture
def fresh():
    with scratch_domain(SCHEMA):
        return pg_dump()


@pytest.mark.parametrize("release", RELEASES)
def test_it_dumps_like_a_new_database_and_zero_removes_it(tmp_path, fresh, release):
    with scratch_alias(SCHEMA) as alias:
        install_release(release, alias, tmp_path)

        migrate(alias)
        assert pg_dump() == fresh

        migrate(alias, "zero")
        assert "tenantfair" not in "".join(pg_dump())


@pytest.mark.parametrize("release", ["0.1.0", LAST_RELEASE, None])
def test_the_output_of_sqlmigrate_can_be_applied_by_hand(tmp_path, fresh, release):
    """As the page on migrations says. The search path goes on to another domain, which must stay as it is."""
    neighbour = pg_dump("public")
    with scratch_alias(SCHEMA) as alias:
        if release:
            install_release(release, alias, tmp_path)

        for name in schema.pending_migrations(alias):
            script = call_command("sqlmigrate", "tenantfair", name, database=alias, stdout=StringIO())
            client("psql", "-X", "-v", "ON_ERROR_STOP=1", script=script)
        call_command("migrate", "tenantfair", fake=True, database=alias, verbosity=0)

        assert (pg_dump(), pg_dump("public"), schema.problems(alias)) == (fresh, neighbour, [])
