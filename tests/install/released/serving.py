"""Sets up Django for a site of this folder, and lets a test in another process call its functions."""

import json
import os
import sys

import base_settings
import django
from django.conf import settings

# What a site adds to TENANTFAIR before it imports the site of an earlier release.
LATER_SETTINGS = {}


def configure(site, **more):
    """Start Django with the test settings, the databases that the test passes, and the URLs of `site`."""
    settings.configure(
        **{name: value for name, value in vars(base_settings).items() if name.isupper()}
        | {
            "DATABASES": json.loads(os.environ["SITE_DATABASES"]),
            "ROOT_URLCONF": site,
            "ALLOWED_HOSTS": ["*"],
        }
        | more
    )
    settings.TENANTFAIR |= LATER_SETTINGS
    django.setup()


def serve(site):
    """Print the path of the package in use. Then answer each line, a function's name and its arguments."""
    print(json.dumps(sys.modules["tenantfair"].__file__), flush=True)
    for line in sys.stdin:
        name, arguments = json.loads(line)
        print(json.dumps(getattr(site, name)(*arguments), default=str), flush=True)
