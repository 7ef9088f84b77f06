"""The alert rules and the Grafana dashboard that ship with the docs."""

import json
import subprocess

import yaml

from tests.support.docs_pages import DOCS

RULES_FILE = DOCS / "monitoring/alerts.yml"
RULES = yaml.safe_load(RULES_FILE.read_text())["groups"][0]["rules"]
PANELS = json.loads((DOCS / "monitoring/grafana.json").read_text())["panels"]
TARGETS = [target for panel in PANELS for target in panel["targets"]]


def promtool(*arguments, text=None):
    done = subprocess.run(["promtool", *arguments], input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
