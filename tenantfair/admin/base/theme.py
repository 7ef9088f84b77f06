"""The base class, the inputs and the style sheets for the installed admin theme.

Most themes only replace templates. django-unfold's templates also need its own ModelAdmin: without it, a list
has no button to run an action.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeVar

from django import forms
from django.apps import apps
from django.contrib import admin
from django.utils.module_loading import import_string

T = TypeVar("T")


def _themed(in_unfold: str, default: type[T]) -> type[T]:
    return import_string(in_unfold) if apps.is_installed("unfold") else default


if TYPE_CHECKING:
    ThemedModelAdmin = admin.ModelAdmin[Any]
else:
    ThemedModelAdmin = _themed("unfold.admin.ModelAdmin", admin.ModelAdmin)


STYLE_SHEETS: Final = [
    "tenantfair/admin.css",
    *(["tenantfair/unfold.css"] if apps.is_installed("unfold") else []),
]


def text_input(**attrs: str) -> forms.Widget:
    return _themed("unfold.widgets.UnfoldAdminTextInputWidget", forms.TextInput)(attrs)


def text_area(**attrs: str) -> forms.Widget:
    return _themed("unfold.widgets.UnfoldAdminTextareaWidget", forms.Textarea)(attrs)


def checkbox() -> forms.Widget:
    return _themed("unfold.widgets.UnfoldBooleanWidget", forms.CheckboxInput)()


def dropdown() -> forms.Widget:
    return _themed("unfold.widgets.UnfoldAdminSelectWidget", forms.Select)()
