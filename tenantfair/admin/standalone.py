"""What the actions with a page of their own share: how the view is wrapped, and the page that asks."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from django.db import connections, transaction
from django.http import HttpRequest, HttpResponse
from django.template.response import TemplateResponse
from django.views.decorators.http import require_http_methods

from tenantfair.admin.access import acting_user
from tenantfair.admin.mixins import BoundedAdminMixin

View = Callable[..., HttpResponse]


def batched_view(page: BoundedAdminMixin[Any], view: View) -> View:
    """Return an admin view that acts as its user and commits in batches, also with `ATOMIC_REQUESTS`."""

    @require_http_methods(["GET", "HEAD", "POST"])
    def as_user(request: HttpRequest, **kwargs: Any) -> HttpResponse:
        with acting_user(request):
            return view(request, **kwargs)

    wrapped: View = page.admin_site.admin_view(as_user)
    for alias in connections:
        wrapped = transaction.non_atomic_requests(using=alias)(wrapped)
    return wrapped


def question_page(page: BoundedAdminMixin[Any], request: HttpRequest, **context: Any) -> TemplateResponse:
    """Return a page with a question, some facts, and a form that posts to the same address."""
    return page.render_page(request, "question.html", context)
