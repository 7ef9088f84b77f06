"""The site of `make admin`, and a headless Chromium that is logged in to it."""

from __future__ import annotations

import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from playwright.sync_api import Browser, Locator, Page, sync_playwright

ROOT = Path(__file__).resolve().parents[3]
CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")
MODES = {
    "light": {"color_scheme": "light", "viewport": {"width": 1280, "height": 800}},
    "dark": {"color_scheme": "dark", "viewport": {"width": 1280, "height": 800}},
    "phone": {"color_scheme": "light", "viewport": {"width": 390, "height": 800}},
}
_OFFLINE = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
]


@dataclass(frozen=True)
class Site:
    """Where the site is served, its administrator's password, and the name of its database."""

    address: str
    password: str
    database: str

    def url(self, path: str) -> str:
        """Return the address of a page of tenantfair's admin."""
        return f"{self.address}admin/tenantfair/{path}"


@contextmanager
def serving() -> Iterator[Site]:
    """Run what `make admin` runs, on a free port, until the block ends."""
    command = [sys.executable, "-u", "-m", "example_project.devserver", "--port=0"]
    with subprocess.Popen(
        command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as server:
        # The request log must be read, or a full pipe would block the web server.
        reader = threading.Thread(target=server.stdout.read)
        try:
            said = ""
            for line in server.stdout:
                said += line
                if line.startswith("Quit the server"):
                    break
            reader.start()
            found = re.search(r"^Admin +(\S+)admin/ +user admin, password (\S+)", said, re.MULTILINE)
            assert found, said
            yield Site(found[1], found[2], f"tenantfair_site_{server.pid}")
        finally:
            server.send_signal(signal.SIGINT)
            server.wait(60)
            if reader.is_alive():
                reader.join()


@contextmanager
def chromium() -> Iterator[Browser]:
    """Start the Chromium on PATH."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=_OFFLINE)
        try:
            yield browser
        finally:
            browser.close()


def log_in(browser: Browser, site: Site) -> Page:
    """Return a tab that shows the dashboard to the administrator."""
    page = browser.new_page(**MODES["light"])
    page.goto(site.url("dashboard/"))
    page.get_by_label("Username").fill("admin")
    page.get_by_label("Password").first.fill(site.password)
    page.get_by_role("button", name="Log in").click()
    page.wait_for_url(site.url("dashboard/"))
    return page


def reload_until(page: Page, *elements: Locator) -> None:
    """Reload the page until it has all these elements."""
    deadline = time.monotonic() + 60
    while missing := [element for element in elements if not element.count()]:
        assert time.monotonic() < deadline, f"never shown: {missing}"
        page.reload()


def wait_for_work(page: Page) -> None:
    """Reload the dashboard until all workers have reported, and run the long task and the flood."""
    reload_until(
        page,
        page.get_by_role("link", name="Workers: 3"),
        page.locator("#tenantfair-longest tbody tr").first.get_by_text("rebuild_ledger"),
        page.locator("#tenantfair-waits tr", has_text="acme").get_by_text("at its cap"),
    )


def show_as(page: Page, mode: str) -> None:
    """Give the tab the colors and the width of one of `MODES`."""
    page.emulate_media(color_scheme=MODES[mode]["color_scheme"])
    page.set_viewport_size(MODES[mode]["viewport"])
