"""Surrounds a tenant with others that its staff must not learn of, and reads every page that they reach."""

import re
from urllib.parse import urljoin, urlsplit

from tenantfair import audit, policy, runs
from tests.support.admin_pages import Page

# Every hidden name contains it. No CSRF token can, because of the hyphen.
MARK = "zq-7"
# It is too long to be an id or a part of a UUID.
HIDDEN_CAP = re.compile(r"\b739,?173,?915\b")


def give_hidden_relatives(operator, tenant):
    """Give a tenant a former holder of its id, a parent and a neighbour. `operator` is unlimited."""
    with audit.acting_as(f"{MARK} seller"):
        policy.put_override(tenant, 739_173_915)
        runs.remove_tenant(tenant)
        policy.put_override(f"{MARK}-parent", 739_173_915)
        policy.configure(f"{MARK}-neighbour", parent=f"{MARK}-parent")
        policy.pause(f"{MARK}-neighbour")
    policy.put_override(tenant, 1)
    # Django logs these too.
    for page, typed in [
        (f"partition/{tenant}", {"parent": f"{MARK}-parent"}),
        ("policy/1", {"max_active": 9}),
    ]:
        url = f"/admin/tenantfair/{page}/change/"
        fields = Page(operator.get(url).text).fields
        kept = {
            name: fields[name] for name in ("expected_version", "weight", "scan_budget") if name in fields
        }
        assert operator.post(url, kept | typed).status_code == 302


def crawl(client, starts):
    """Return the HTML of these pages of ours and of all that they link to, by address."""
    seen, waiting = {}, list(starts)
    while waiting:
        url = waiting.pop()
        parts = urlsplit(url)
        # One parameter at a time, since the combinations of a list's filters are too many.
        if url in seen or "/tenantfair/" not in parts.path or (url not in starts and "&" in parts.query):
            continue
        seen[url] = client.get(url, follow=True).text
        waiting += [urljoin(url, link) for link in Page(seen[url]).links if not link.startswith("#")]
    return seen
