"""Form fields that accept values as people type them, and the errors that several forms share."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping
from contextlib import suppress
from datetime import timedelta
from typing import Any

from django import forms
from django.core.exceptions import ValidationError
from django.utils.formats import get_format
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair.admin.base.theme import text_input
from tenantfair.core.display import printable
from tenantfair.core.values import MAX_DELAY
from tenantfair.exceptions import InactiveEngine, InvalidOption, InvalidTenant, NotInitialized
from tenantfair.policy.domain import require_scheduler
from tenantfair.policy.options import CAP, UNLIMITED, UNLIMITED_TEXT
from tenantfair.tenants import MAX_BYTES, validate_tenant
from tenantfair.utils.quantities import parse_duration, parse_rate, read_seconds


class WholeNumberField(forms.IntegerField):
    """A whole number, optionally with the thousands separator of the reader's language.

    It is a text input, because a browser's number input sends `2,5` as 25 and `ten` as nothing.
    """

    default_error_messages = {"invalid": gettext_lazy("Enter a whole number in digits, such as 8 or 1000.")}
    input_attrs = {"inputmode": "numeric"}

    def __init__(self, **kwargs: Any) -> None:
        super().__init__(widget=text_input(**self.input_attrs), **kwargs)

    def to_python(self, value: Any) -> int | None:
        text = "" if value is None else unicodedata.normalize("NFKC", str(value)).strip()
        if not text:
            return None
        group, point = (re.escape(get_format(f"{name}_SEPARATOR")) for name in ("THOUSAND", "DECIMAL"))
        # Three zeros after the decimal point are refused: in another language they would mean thousands.
        number = rf"([+-]?(?:[0-9]{{1,30}}|[1-9][0-9]{{0,2}}(?:[ {group}][0-9]{{3}}){{1,9}}))(?:{point}00?)?"
        if match := re.fullmatch(number, text):
            return int(re.sub(r"[^0-9-]", "", match[1]))
        raise ValidationError(self.error_messages["invalid"], code="invalid")


class QuotaField(WholeNumberField):
    """A backlog quota: a whole number, or the word for `UNLIMITED`."""

    input_attrs = {}

    def prepare_value(self, value: Any) -> Any:
        return _("unlimited") if value == UNLIMITED else value

    def to_python(self, value: Any) -> int | None:
        is_word = str(value).strip().lower() in {UNLIMITED_TEXT, _("unlimited")}
        return UNLIMITED if is_word else super().to_python(value)


class SecondsField(WholeNumberField):
    """Whole seconds, as a number or as a duration such as 15m."""

    default_error_messages = {
        "invalid": gettext_lazy("Enter whole seconds, 1 or more, or a duration such as 15m, 2h or 7d.")
    }
    input_attrs = {}

    def to_python(self, value: Any) -> int | None:
        with suppress(ValueError):
            if (seconds := parse_duration(str(value), unit_required=True)).is_integer():
                return int(seconds)
        return super().to_python(value)


class PauseLengthField(forms.CharField):
    """How long a pause lasts, cleaned to a timedelta; None if it is empty. A bare number is refused."""

    def __init__(self) -> None:
        text = gettext_lazy("Such as 30m or 2h, from now. To shorten a pause, resume first.")
        super().__init__(widget=text_input(), required=False, label=gettext_lazy("Pause for"), help_text=text)

    def clean(self, value: Any) -> timedelta | None:
        if not (text := super().clean(value)):
            return None
        try:
            return timedelta(seconds=read_seconds(text, 1, MAX_DELAY.total_seconds(), unit_required=True))
        except ValueError as error:
            message = _("Enter the length of the pause with a unit, such as 30m, 2h or 7d.")
            raise ValidationError(message, code="invalid") from error


class TenantField(forms.CharField):
    """A tenant id. It is normalized to NFC, because some keyboards send accents as separate characters."""

    def __init__(self, **kwargs: Any) -> None:
        super().__init__(widget=text_input(), strip=False, **kwargs)

    def to_python(self, value: Any) -> str:
        tenant = unicodedata.normalize("NFC", super().to_python(value) or "")
        try:
            return tenant and validate_tenant(tenant)
        except InvalidTenant as error:
            if len(tenant.encode(errors="replace")) > MAX_BYTES:
                message = _("This is too long for a tenant id, which has at most %d bytes.") % MAX_BYTES
            elif tenant != tenant.strip():
                message = _("A tenant id cannot start or end with a space.")
            else:
                message = _("This contains a character that no tenant id can have, such as a tab.")
            raise ValidationError(message, code="invalid_tenant") from error


class RateField(forms.CharField):
    """A rate, cleaned to its normal form; None if it is empty."""

    def __init__(self, **kwargs: Any) -> None:
        super().__init__(widget=text_input(), empty_value=None, **kwargs)

    def to_python(self, value: Any) -> str | None:
        text = super().to_python(value)
        try:
            return text and parse_rate(text, thousands=get_format("THOUSAND_SEPARATOR")).text
        except InvalidOption as error:
            message = _("Enter a whole number per s, m, h or d, such as 100/m.")
            raise ValidationError(message, code="invalid_rate") from error


def typed_tenant(text: str) -> str:
    """Return a search term in the form that tenant ids have: trimmed and normalized to NFC."""
    return unicodedata.normalize("NFC", text.strip())


def cap_field(label: Any, help_text: Any, *, required: bool) -> forms.IntegerField:
    return WholeNumberField(
        label=label, help_text=help_text, required=required, min_value=1, max_value=CAP.maximum
    )


def require_option_support(alias: str) -> None:
    """Raise `ValidationError` if the database uses FIFO or not initialised, and so has no options."""
    try:
        require_scheduler(alias)
    except InactiveEngine as error:
        text = _("This database uses FIFO, which has no weights, rates, groups or pauses.")
        raise ValidationError(text, code="legacy") from error
    except NotInitialized as error:
        text = _("The policy is not initialised: start a worker once, or set the default cap.")
        raise ValidationError(text, code="not_initialized") from error


def value_text(value: object) -> str:
    if isinstance(value, bool):
        return _("yes") if value else _("no")
    return _("unlimited") if value == UNLIMITED else printable(str(value or "")) or "-"


def values_text(form: forms.BaseForm, names: list[str], values: Mapping[str, Any]) -> list[str]:
    """Return the label and the value of each named field, for the message about a conflict."""
    return [f"{form.fields[name].label}: {value_text(values[name])}" for name in names]


def changes_text(form: forms.BaseForm, names: list[str]) -> str:
    """Return the label of each named field, with its value before and after."""
    pairs = zip(names, values_text(form, names, form.initial), strict=True)
    return "; ".join(f"{before} → {value_text(form.cleaned_data[name])}" for name, before in pairs)
