"""Writes a Django project from the README's settings and the code on the manual's pages."""

import os
from dataclasses import replace

from tests.docs.reader import Reader
from tests.support.docs_pages import DOCS, ROOT, blocks, section

AUTOSCALING = DOCS / "running/deploy.md", "Autoscaling"
SECTIONS = [
    (ROOT / "README.md", "Quick start"),
    (DOCS / "tasks/tenants.md", "For requests"),
    (DOCS / "sharing/caps.md", "Caps by plan"),
    (DOCS / "sharing/rates.md", "One limit for all tenants"),
    AUTOSCALING,
]
# What the pages leave to the reader.
OWN_CODE = {
    "settings": 'INSTALLED_APPS += ["shop"]\nALLOWED_HOSTS = ["testserver"]\nDEBUG = False',
    "tenancy": "from tests.long.application.own_code import account_of",
    "outbox": "from tests.long.application.own_code import post",
    "translations": "from tests.long.application.own_code import call_service",
    "exports": "from tests.long.application.own_code import write_page",
}


def write(folder):
    reader = Reader(folder, "shop", os.environ)
    reader.run("django-admin startproject shop .", "the quick start")
    with (folder / "shop/settings.py").open("a") as file:
        file.write("TENANTFAIR = {}\n")
    chosen = [
        block for page, title in SECTIONS for block in blocks(page) if block.text in section(page, title)
    ]
    for block in chosen + blocks(DOCS / "tasks/recipes.md"):
        if block.file and block.is_run:
            reader.write(replace(block, text=block.text.replace("# settings.py", "# shop/settings.py")))
    for module, code in OWN_CODE.items():
        with (folder / f"shop/{module}.py").open("a") as file:
            file.write(f"\n{code}\n")
