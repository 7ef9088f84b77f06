"""What is done to one domain leaves alone another that lies further along its search path."""

import pytest
from django.db import connection, connections, transaction

from tenantfair.db import Database
from tests.install.sites import install_release
from tests.support.db.domains import migrate, scratch_alias
from tests.support.db.snapshot import SNAPSHOT, dump

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

OPTIONS = "-c search_path=tf_second,public"


@pytest.fixture
def second(tmp_path):
    """An alias with the schema of 0.1.0, whose path goes on to the fully migrated domain in `public`."""
    with scratch_alias("tf_second") as alias:
        install_release("0.1.0", alias, tmp_path)
        connections[alias].settings_dict["OPTIONS"]["options"] = OPTIONS
        connections[alias].close()
        connections[alias].connect()
        yield alias


def objects(alias):
    return dump(alias).partition("-- ROW")[0]


def test_migrating_forwards_and_to_zero(second):
    first = objects("default")

    migrate(second)
    assert objects("default") == first
    assert objects(second) == SNAPSHOT.read_text().partition("-- ROW")[0]

    migrate(second, "zero")
    assert objects("default") == first


def test_removing_what_a_recording_has_left(second):
    with connection.cursor() as cursor:
        cursor.execute("CREATE TABLE tenantfair_certify_journal ()")
        with transaction.atomic(second):
            Database(second).execute("certify_drop")

        cursor.execute("DROP TABLE public.tenantfair_certify_journal")
