"""Keeps a form or an action from overwriting what has changed since its page was shown.

Each page carries the version of what it can change. That is the row's own, or else a digest of the values.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from hashlib import sha256
from typing import Any, Final

from django import forms
from django.core.exceptions import ValidationError
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _

from tenantfair.db import Database
from tenantfair.models import Policy
from tenantfair.policy.domain import MAX_VERSION, DefaultPolicy, get_default

VERSION_FIELD: Final = "expected_version"


def version_of(*values: object) -> int:
    """Return a version for values that have none of their own."""
    return int(sha256(json.dumps(values, sort_keys=True, default=str).encode()).hexdigest()[:12], 16)


def version_field() -> forms.IntegerField:
    return forms.IntegerField(widget=forms.HiddenInput, min_value=0, max_value=MAX_VERSION)


def row_version(object_id: object, version: int) -> SafeString:
    """Return the hidden input in which a list or a confirmation carries the version of one row."""
    return format_html('<input type="hidden" name="{}:{}" value="{}">', VERSION_FIELD, object_id, version)


def shown_version(request: HttpRequest, object_id: object = None) -> int | None:
    """Return the version that a request has posted, for one row or for its form. None if it has none."""
    name = VERSION_FIELD if object_id is None else f"{VERSION_FIELD}:{object_id}"
    try:
        version: int = version_field().clean(request.POST.get(name))
    except ValidationError:
        return None
    return version


def forbid_restoring(context: Mapping[str, Any]) -> None:
    """Keep browsers from refilling a page's fields after Back, where old values would get the new version."""
    rows = getattr(context.get("cl"), "formset", None) or ()
    for form in filter(None, [context.get("form"), getattr(context.get("adminform"), "form", None), *rows]):
        for field in form.fields.values():
            field.widget.attrs["autocomplete"] = "off"


@contextmanager
def locked_policy(using: str) -> Iterator[DefaultPolicy]:
    """Yield the policy, which no other session can change during the block. Claims wait for it too."""
    with Database(using).read_committed():
        list(Policy.objects.using(using).select_for_update(no_key=True).values("pk"))
        yield get_default(using=using)


def require_unchanged(shown: int | None, version: int, *, stored: Any, wanted: Any) -> None:
    """Raise `ValidationError` with both values in words if `shown` is outdated.

    A request for what is stored already passes, as the second one of a double click does.
    """
    if shown != version and stored != wanted:
        text = _(
            "This was changed in the meantime: it is now %(stored)s, and you asked for %(wanted)s."
            " Nothing was saved."
        )
        message = text % {"stored": stored, "wanted": wanted}
        raise ValidationError(
            format_html('{} <a href="">{}</a>', message, _("Show the page as it is now.")), code="stale"
        )
