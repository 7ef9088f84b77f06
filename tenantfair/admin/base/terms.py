"""Bounds the text of a search or a filter. The database compares each word with thousands of rows."""

from __future__ import annotations

from typing import Final

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.encoding import escape_uri_path
from django.utils.translation import gettext as _

MAX_CHARACTERS: Final = 1_000
# Every tenant id fits.
MAX_WORDS: Final = 128


def refuse_long_terms(request: HttpRequest) -> HttpResponse | None:
    """Return a redirect to the list without the parameters that are too long, or None if there are none."""
    query = request.GET.copy()
    for name, terms in request.GET.lists():
        if any(len(term) > MAX_CHARACTERS or len(term.split()) > MAX_WORDS for term in terms):
            del query[name]
    if len(query) == len(request.GET):
        return None
    text = _("A search or a filter can have at most %(words)s words and %(characters)s characters.")
    messages.error(request, text % {"words": MAX_WORDS, "characters": MAX_CHARACTERS})
    return HttpResponseRedirect(f"{escape_uri_path(request.path)}?{query.urlencode()}")
