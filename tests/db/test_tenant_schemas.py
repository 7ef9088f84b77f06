"""A thread that has named no schema can log, but builds no cache key and no path."""

import logging
import os
import pickle
from logging.handlers import SocketHandler

import pytest

from tenantfair.db.tenant_schemas import _Unnamed
from tenantfair.exceptions import InvalidTenant

USES = {
    "percent": lambda name: "%s:%s" % (name, "key"),  # noqa: UP031 - as django-tenants does
    "format": lambda name: f"{name}:key",
    "prefix": lambda name: name + ":key",
    "path": lambda name: os.path.join("media", name),
}


@pytest.mark.parametrize("use", USES.values(), ids=USES)
def test_the_name_of_no_schema_becomes_no_key_and_no_path(use):
    with pytest.raises(InvalidTenant, match="schema_context"):
        use(_Unnamed("public"))


def test_logs_can_format_it_and_send_it_on():
    record = logging.makeLogRecord({"schema_name": _Unnamed("public")})

    assert logging.Formatter("%(schema_name)s").format(record) == "public"
    assert logging.Formatter("{schema_name:>7}", style="{").format(record) == " public"
    sent = SocketHandler("localhost", None).makePickle(record)
    assert b"public" in sent
    assert b"tenantfair" not in sent  # the receiver may not have this package
    assert type(pickle.loads(sent[4:])["schema_name"]) is str
