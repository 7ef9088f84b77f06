"""`make pictures`: takes the pictures of the admin that the README and the docs show."""

import sys

from tests.long.browser.site import CHROMIUM, ROOT, chromium, log_in, serving, show_as, wait_for_work

FOLDER = ROOT / "docs/pictures"
# The file's name, the page, the mode, and the height in pixels. No page with a traceback: it has local paths.
PICTURES = [
    ("dashboard", "dashboard/", "light", 1215),
    ("dashboard-dark", "dashboard/", "dark", 860),
    ("tenant", "partition/acme/change/", "light", 420),
    ("failed-runs", "run/?state=failed_or_poisoned", "light", 640),
    ("workers", "workerstatus/", "light", 560),
]


def main() -> None:
    if CHROMIUM is None:
        sys.exit("The pictures need chromium on PATH.")
    FOLDER.mkdir(exist_ok=True)
    with serving() as site, chromium() as browser:
        page = log_in(browser, site)
        page.get_by_role("button", name="Toggle navigation").click()
        wait_for_work(page)
        for name, path, mode, height in PICTURES:
            show_as(page, mode)
            page.goto(site.url(path))
            area = {"x": 0, "y": 0, "width": page.viewport_size["width"], "height": height}
            file = FOLDER / f"{name}.png"
            page.screenshot(path=file, clip=area, full_page=True, animations="disabled")
            print(f"{file.relative_to(ROOT)}: {file.stat().st_size // 1000} kB")


if __name__ == "__main__":
    main()
