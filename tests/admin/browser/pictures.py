"""`make pictures`: takes the pictures of the admin that the README and the docs show."""

import sys

from tests.admin.browser.site import (
    CHROMIUM,
    ROOT,
    chromium,
    log_in,
    reload_until,
    serving,
    show_as,
    wait_for_work,
)

FOLDER = ROOT / "docs/pictures"
# The file's name, the page, the mode, and the element below which the picture ends. A picture waits for its
# element, because the flood is below its cap between two runs. No traceback: it would show local paths.
PICTURES = [
    ("dashboard", "dashboard/", "light", "#content:has(.tenantfair-at_cap) #tenantfair-failures"),
    ("dashboard-dark", "dashboard/", "dark", "#tenantfair-waits:has(.tenantfair-at_cap)"),
    ("tenant", "partition/acme/change/", "light", "#content:has([data-reason=at_cap]) .field-max_active"),
    ("failed-runs", "run/?state=failed_or_poisoned", "light", "#result_list tbody tr:nth-child(6)"),
    ("workers", "workerstatus/", "light", ".tenantfair-longest"),
]
MARGIN = 8


def main() -> None:
    if CHROMIUM is None:
        sys.exit("The pictures need chromium on PATH.")
    FOLDER.mkdir(exist_ok=True)
    with serving() as site, chromium() as browser:
        page = log_in(browser, site)
        page.get_by_role("button", name="Toggle navigation").click()
        wait_for_work(page)
        for name, path, mode, selector in PICTURES:
            show_as(page, mode)
            page.goto(site.url(path))
            reload_until(page, page.locator(selector))
            last = page.locator(selector).bounding_box()
            height = last["y"] + last["height"] + MARGIN
            area = {"x": 0, "y": 0, "width": page.viewport_size["width"], "height": height}
            file = FOLDER / f"{name}.png"
            page.screenshot(path=file, clip=area, full_page=True, animations="disabled")
            print(f"{file.relative_to(ROOT)}: {file.stat().st_size // 1000} kB")


if __name__ == "__main__":
    main()
