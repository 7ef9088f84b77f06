"""What is done to one domain leaves alone another that lies further along its search path."""

import subprocess
from io import StringIO
from pathlib import Path

import pytest
from django.core.management import call_command
from django.db import connection, connections, transaction
from psycopg.conninfo import make_conninfo

from example_project.devserver.postgres import find_binaries
from tenantfair import migrations
from tenantfair.db import Database
from tests.support.db.domains import migrate, scratch_alias
from tests.support.db.snapshot import SNAPSHOT, dump

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

NAMES = sorted(path.stem for path in Path(migrations.__file__).parent.glob("0*.py"))
OPTIONS = "-c search_path=tf_second,public"


@pytest.fixture
def second():
    """An alias with the schema of 0.1.0, whose path goes on to the fully migrated domain in `public`."""
    with scratch_alias("tf_second") as alias:
        migrate(alias, "0002")
        connections[alias].settings_dict["OPTIONS"]["options"] = OPTIONS
        connections[alias].close()
        connections[alias].connect()
        yield alias


def objects(alias):
    return dump(alias).partition("-- ROW")[0]


def test_migrating_forwards_and_backwards(second):
    first = objects("default")
    migrate(second, "0009")
    earlier = objects(second)

    migrate(second)
    assert objects("default") == first
    assert objects(second) == SNAPSHOT.read_text().partition("-- ROW")[0]

    # As after a way back that was interrupted.
    connections[second].cursor().execute("DROP INDEX tf_second.tenantfair_run_failures")
    migrate(second, "0009")
    assert objects("default") == first
    assert objects(second) == earlier


def test_applying_the_output_of_sqlmigrate_as_the_upgrade_page_says(second):
    first, params = objects("default"), connection.get_connection_params()
    address = {key: params[key] for key in ("dbname", "user", "password", "host", "port") if key in params}
    psql = [
        find_binaries() / "psql",
        "-X",
        "-v",
        "ON_ERROR_STOP=1",
        make_conninfo(**address, options=OPTIONS),
    ]

    for name in NAMES[2:]:
        script = call_command("sqlmigrate", "tenantfair", name, database=second, stdout=StringIO())
        flags = ["--single-transaction"] if name.startswith("0006") else []
        done = subprocess.run(
            [*psql, *flags, "-f", "-"], input=script, text=True, capture_output=True, check=False
        )
        assert done.returncode == 0, f"{name}: {done.stderr}"

    assert objects("default") == first
    assert objects(second) == SNAPSHOT.read_text().partition("-- ROW")[0]


def test_removing_what_a_recording_has_left(second):
    with connection.cursor() as cursor:
        cursor.execute("CREATE TABLE tenantfair_certify_journal ()")
        with transaction.atomic(second):
            Database(second).execute("certify_drop")

        cursor.execute("DROP TABLE public.tenantfair_certify_journal")
