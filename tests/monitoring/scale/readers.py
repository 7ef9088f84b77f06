"""Everything that reads a domain for an operator: the admin's pages, the collector and the health check."""

from __future__ import annotations

import re
from contextlib import suppress
from functools import partial
from html import unescape
from io import StringIO
from urllib.parse import parse_qsl, urljoin, urlsplit

from django.contrib import admin
from django.contrib.admin.utils import quote
from django.contrib.auth.models import User
from django.core.management import CommandError, call_command
from django.test import Client
from django.urls import NoReverseMatch, resolve, reverse

from tenantfair import monitoring
from tenantfair.models import Partition, Run
from tenantfair.monitoring import prometheus

_LINK = re.compile(r'href="([^"#]*)')
_STATES = ("queued", "scheduled", "waiting", "poisoned", "completed", "failed", "cancelled")
# Parameters whose value selects a query, and not merely other rows.
_CHOICES = frozenset(("state", "o", "load", "cap", "cause"))
# These confirmations state exactly how many runs an action will change, and so have to read those runs.
_EXACT_COUNTS = re.compile(r"/(cancel-matching|retry-matching|run-now-matching|remove)/")


def readers():
    """Return a function for each reader, by name."""
    client = Client()
    client.force_login(User.objects.create_superuser("root"))
    return {
        **{url: partial(_get, client, url) for url in _with_links(client, _registered_pages())},
        # The collector does this on a connection of its own.
        "collector": lambda: list(prometheus.samples(monitoring.read(), top_tenants=10)),
        "wanted threads": lambda: monitoring.wanted_threads(["default", "reports", "idle"]),
        "health": _health,
    }


def _registered_pages():
    """Return an address for each URL pattern of the app's admin, and for a few objects where it takes one."""
    urls = [reverse("admin:index"), reverse("admin:app_list", args=["tenantfair"])]
    for model, page in admin.site._registry.items():
        if model._meta.app_label == "tenantfair":
            for name in filter(None, (pattern.name for pattern in page.get_urls())):
                try:
                    urls.append(reverse(f"admin:{name}"))
                except NoReverseMatch:
                    urls += [reverse(f"admin:{name}", args=[quote(str(pk))]) for pk in _samples(model)]
    runs = reverse("admin:tenantfair_run_changelist")
    urls += [
        f"{runs}?state={state}&scope={scope}" for state in _STATES for scope in ("noisy", "tenant-00001")
    ]
    return [*urls, reverse("admin:tenantfair_partition_changelist") + "?q=tenant-0"]


def _samples(model):
    if model is Partition:
        return ["noisy", "tenant-00001"]
    if model is Run:
        return Run.objects.filter(scope_key="noisy").order_by("-id").values_list("pk", flat=True)[:7]
    return model.objects.order_by("pk").values_list("pk", flat=True)[:1]


def _with_links(client, urls):
    """Add one of each kind of link that these pages have: filters, sort orders and later pages."""
    kinds = {_kind(url): None for url in urls}
    for url in urls:
        for link in _LINK.findall(_get(client, url)):
            target = urljoin(url, unescape(link))
            if target.startswith("/admin/tenantfair/"):
                kinds.setdefault(_kind(target), target)
    return [url for url in (*urls, *filter(None, kinds.values())) if not _EXACT_COUNTS.search(url)]


def _kind(url):
    parts = urlsplit(url)
    query = {name: value if name in _CHOICES else "" for name, value in parse_qsl(parts.query)}
    query.pop("_changelist_filters", None)
    return resolve(parts.path).url_name, frozenset(query.items())


def _get(client, url):
    response = client.get(url, follow=True)
    # Some patterns are only for POST, or for a view of Django's that the app turns off.
    assert response.status_code in {200, 403, 404, 405}, url
    return response.content.decode()


def _health():
    out = StringIO()
    with suppress(CommandError):
        call_command("tenantfair_health", "--timeout=1m", stdout=out)
    assert "live_workers" in out.getvalue()
