"""Any text gives each small parser a value or its typed error.

The parsers of options, settings and the example's files have this property beside their other tests.
"""

from contextlib import suppress

from django.contrib.admin.utils import unquote
from hypothesis import given
from hypothesis import strategies as st

from tenantfair.admin.base import links
from tenantfair.backend import Options
from tenantfair.compat import InvalidTaskBackend
from tenantfair.core import payloads, values
from tenantfair.core.task_paths import UnknownTask
from tenantfair.exceptions import InvalidPayload, InvalidRun, InvalidTenant
from tenantfair.execution.resolve import resolve
from tenantfair.tenants import validate_tenant

# With lone surrogates, which a command line can hold, and with the characters that have rules of their own.
TEXT = st.text(st.characters()) | st.text(" ._/%3A\x00\u0301\u200b\u2028e")


@given(TEXT)
def test_a_tenant_id_is_kept_as_it_is_or_refused(text):
    with suppress(InvalidTenant):
        assert validate_tenant(text) == text


@given(TEXT)
def test_an_admin_object_id_names_no_scope_or_one_that_survives_a_url(text):
    scope_key = links.to_scope_key(text)

    assert scope_key is None or links.to_scope_key(unquote(links.quoted_id(scope_key))) == scope_key


@given(TEXT | st.uuids().map(str) | st.text("0af-_ {}", min_size=32, max_size=36))
def test_a_run_id_is_read_or_refused(text):
    with suppress(InvalidRun):
        found = values.run_id(text)
        assert values.run_id(str(found)) == found


@given(TEXT)
def test_a_label_is_kept_as_it_is_or_refused(text):
    with suppress(InvalidRun):
        assert values.label(text, what="queue") == text


@given(TEXT)
def test_a_payload_is_kept_as_it_is_or_refused(text):
    with suppress(InvalidPayload):
        assert payloads.normalize({text: [text]}, what="result") == {text: [text]}


# Inside a package of the tests, so that no generated name imports some other module.
@given(TEXT | st.sampled_from(["add", "add.func", "__name__"]))
def test_a_task_path_gives_a_task_or_is_unknown(text):
    with suppress(UnknownTask):
        assert resolve(f"tests.support.tasks.{text}", "default") is not None


@given(st.sampled_from(["database", "retry_limit"]) | TEXT, TEXT)
def test_a_backend_option_is_read_or_refused(key, text):
    with suppress(InvalidTaskBackend):
        assert isinstance(Options.of({key: text}, "default"), Options)
