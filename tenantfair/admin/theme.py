"""The base class and the inputs of the installed admin theme.

Most themes only replace templates. django-unfold's templates also need its own ModelAdmin: without it, a list
has no button to run an action.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from django import forms
from django.apps import apps
from django.contrib import admin
from django.utils.module_loading import import_string


def _themed(in_unfold: str, default: type[Any]) -> type[Any]:
    return import_string(in_unfold) if apps.is_installed("unfold") else default  # type: ignore[no-any-return]


if TYPE_CHECKING:
    ThemedModelAdmin = admin.ModelAdmin[Any]
else:
    ThemedModelAdmin = _themed("unfold.admin.ModelAdmin", admin.ModelAdmin)


def text_input(**attrs: str) -> forms.Widget:
    """Return a text input in the theme's style."""
    widget: forms.Widget = _themed("unfold.widgets.UnfoldAdminTextInputWidget", forms.TextInput)(attrs)
    return widget
