"""Install each product from its package, switch it by the guide, and let two tenants use it.

Each product's environment, and a dump of its tables before the switch, stay in .cache/products.
"""

import argparse
import os
import shlex
import shutil
import subprocess
import sys

from tests.long.celery.products.switch import CACHE, HERE
from tests.support import celery_guide
from tests.support.docs_pages import ROOT

PRODUCTS = ("pretalx", "pretix", "weblate")


def install(product):
    """Install the product, and then run the guide's install line."""
    home, requirements = CACHE / product, HERE / product / "requirements.txt"
    python, installed = home / "bin/python", home / "requirements.txt"
    if not installed.exists() or installed.read_text() != requirements.read_text():
        subprocess.run([sys.executable, "-m", "venv", "--clear", home], check=True)
        subprocess.run([python, "-m", "pip", "install", "-qq", "--requirement", requirements], check=True)
        shutil.copy(requirements, installed)
    _, *words = (word.replace("../tenantfair", str(ROOT)) for word in shlex.split(celery_guide.commands()[0]))
    subprocess.run([python, *words, "-qq"], check=True)


def network_namespace():
    """Return what runs a command with a loopback of its own and no other network, if the machine can."""
    user = [] if os.geteuid() == 0 else ["--map-current-user", "--keep-caps"]
    prefix = ["unshare", *user, "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if shutil.which("unshare") and subprocess.call([*prefix, "true"]) == 0:
        return prefix
    print("There is no network namespace here, so only Python's own connections are watched.", flush=True)
    return []


def main():
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.add_argument("--only", choices=PRODUCTS)
    parser.add_argument("--cost", action="store_true", help="compare memory and CPU with Celery's instead")
    options = parser.parse_args()
    only, flags = options.only, ["--cost"] * options.cost
    if sys.version_info < (3, 13) or not all(map(shutil.which, ("redis-server", "git"))):
        sys.exit("The products need Python 3.13 or newer, git, and redis-server for their caches.")
    prefix, codes = network_namespace(), {}
    for product in [only] if only else PRODUCTS:
        install(product)
        codes[product] = subprocess.call(
            [*prefix, sys.executable, "-m", f"{__package__}.switch", product, *flags]
        )
    print(", ".join(f"{product} {'FAILED' if code else 'passed'}" for product, code in codes.items()))
    return any(codes.values())


sys.exit(main())
