"""A lost connection is told from a failure to connect, which is an outage."""

import socket

import psycopg
import pytest
from django.db import OperationalError, connection

from tenantfair.db import dedicated, sqlstates

pytestmark = pytest.mark.django_db(transaction=True)


def error_of(wrapper):
    with pytest.raises(OperationalError) as caught:
        wrapper.cursor().execute("SELECT 1")
    wrapper.close()
    return caught.value


def test_a_name_that_does_not_resolve_is_no_lost_connection(monkeypatch):
    def fail(*args, **kwargs):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    wrapper = dedicated.create("default", {})
    wrapper.settings_dict["HOST"] = "localhost"

    error = error_of(wrapper)

    assert "Name or service not known" in str(error)
    assert sqlstates.is_unavailable(error)
    assert not sqlstates.is_disconnect(error)


def test_a_server_that_is_not_there_is_no_lost_connection(tmp_path):
    wrapper = dedicated.create("default", {})
    wrapper.settings_dict["HOST"] = str(tmp_path)

    assert not sqlstates.is_disconnect(error_of(wrapper))


def test_a_session_that_has_ended_is_one():
    wrapper = dedicated.create("default", connection.settings_dict["OPTIONS"])
    dedicated.open_session(wrapper).close()

    assert sqlstates.is_disconnect(error_of(wrapper))


@pytest.mark.parametrize(
    ("text", "is_refusal"),
    [
        ("Max client connections reached", True),
        ("MaxClientsInSessionMode: max clients reached", True),
        ("(EMAXCONN) max client connections reached, limit: 200", True),
        ("(EMAXCONNSESSION) max clients reached in session mode", True),
        ("no more connections allowed (max_client_conn)", True),
        ("client connections exceeded (max_db_client_connections)", True),
        ("client connections exceeded (max_user_client_connections)", True),
        ("Tenant or user not found", False),
    ],
)
def test_a_full_pooler_is_a_refusal(text, is_refusal):
    assert sqlstates.is_refusal(psycopg.OperationalError(f"connection failed: FATAL:  {text}")) is is_refusal
