"""What the banner, the health check, the doctor and the alert rules say about the database now."""

import json
from dataclasses import asdict
from io import StringIO

import yaml
from django.core.management import CommandError, call_command

from tenantfair import doctor, monitoring
from tenantfair.monitoring import prometheus
from tests.monitoring.situations.table import TASK
from tests.support.admin_pages import DASHBOARD_URL
from tests.support.monitoring.alerting import RULES_FILE, promtool

# The banner has one line for both findings of an incident.
_MERGED_INTO = {"stalled": "no_worker", "runs_failing": "failures_rising"}
# The banner has these only if the situation lists them: advice, and a culprit.
_ONLY_IF_RIGHT = ("Add workers", "acme", "globex", "customer-", TASK)
# The health check also names a tenant that only waits, which the banner leaves out.
_ACME_ONLY_WAITS = {"a_queue_has_no_worker", "a_shared_rate_is_far_too_low"}


def assert_people_are_told(situation, client):
    """Check the banner and the health check."""
    problems, warnings, words = situation.problems, situation.warnings, situation.words
    assert health("--show-tenants")[:3] == (int(bool(problems)), problems, warnings)

    banner = client.get(DASHBOARD_URL).context["alerts"]
    lines = [(kind, "error") for kind in problems if _MERGED_INTO.get(kind) not in problems]
    assert [(line.kind, line.level) for line in banner] == lines + [(kind, "warning") for kind in warnings]
    text = " ".join(f"{line.headline} {line.detail} {line.cause}" for line in banner)
    assert [word for word in words if word not in text] == []
    assert [word for word in _ONLY_IF_RIGHT if word in text and word not in words] == []
    # No page of the admin shows a lock or a standby, so only their lines have no link.
    linked = [line for line in banner if not line.headline.endswith(("for a lock.", "standby."))]
    assert all(line.url and client.get(line.url).status_code == 200 for line in linked)

    assert "acme" not in health()[-1]
    is_named = "acme" in health("--show-tenants")[-1]
    assert is_named == ("acme" in words) or situation.name in _ACME_ONLY_WAITS


def assert_the_doctor_agrees(situation):
    # Work that waits only as expired claims has a finding of its own there.
    kinds = {"stalled": "stalled", "claim_expired": "stalled", "queue_unserved": "queue_unserved"}
    found = {kinds[each.id] for each in doctor.examine().findings if each.id in kinds}
    assert found == set(situation.problems) & set(kinds.values())


def assert_stricter_is_never_better(situation):
    if not situation.problems:
        return
    figures = monitoring.read()
    for name, default in asdict(monitoring.Thresholds()).items():
        for value in (default, default // 2) if name.startswith("max_") and default else ():
            stricter = monitoring.Thresholds(**{name: value})
            found = monitoring.problems(thresholds=stricter, figures=figures, kinds=situation.problems)
            assert [each.kind for each in found] == situation.problems, (name, value)


def health(*options):
    """Return the exit code, the kinds of the problems and of the warnings, and both as text."""
    out, code = StringIO(), 0
    try:
        call_command("tenantfair_health", "--format=json", "--timeout=1m", *options, stdout=out)
    except CommandError as error:
        code = error.returncode
    found = [json.loads(out.getvalue())[name] for name in ("problems", "warnings")]
    return code, *([each["kind"] for each in part] for part in found), str(found)


def gauges():
    """Return the series of a scrape, as they would be if they stayed the same for 25 hours."""
    series = []
    for gauge, value, values in prometheus.samples(monitoring.read(), top_tenants=0):
        labels = "".join(f',{name}="{each}"' for name, each in zip(gauge.labels, values, strict=True))
        series.append({"series": f'{gauge.name}{{database="default"{labels}}}', "values": f"{value:f}+0x25"})
    return series


def assert_alerts_fire(situation, file):
    """Check that only the situation's alerts fire if it lasts."""
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "25h",
        "exp_samples": [
            {"labels": f'{{alertname="Tenantfair{alert}"}}', "value": 1} for alert in situation.alerts
        ],
    }
    case = {"interval": "1h", "input_series": gauges(), "promql_expr_test": [firing]}
    file.write_text(
        yaml.safe_dump({"rule_files": [str(RULES_FILE)], "evaluation_interval": "1h", "tests": [case]})
    )
    promtool("test", "rules", file)
