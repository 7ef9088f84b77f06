"""`tenantfair_leases` lists, refuses, opens the gates and reaps."""

import json
from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from tenantfair import leases
from tenantfair.models import AuditEntry
from tests.support.factories import policy_in_force, run_in

pytestmark = pytest.mark.django_db


def command(*arguments):
    out = StringIO()
    call_command("tenantfair_leases", *arguments, stdout=out, stderr=out)
    return out.getvalue()


def failure(*arguments):
    with pytest.raises(CommandError) as caught:
        command(*arguments)
    return caught.value.returncode, str(caught.value)


def test_it_lists_what_a_reap_would_do():
    assert command() == "no lease has expired\n"
    run = run_in("claimed", claimed_by="host\x1b[2J")
    other = run_in("claimed", tenant_id=None, claim_attempts=5)

    _, first, second = command().splitlines()
    assert first.split()[:5] == [str(run), "acme", run.task_path, r"host\x1b[2J", "1/5"]
    assert second.endswith("dead_letter")
    assert "may be more" in command("list", "--limit=1")
    (found,) = json.loads(command("--tenantless", "--format=json"))
    assert (found["run_id"], found["would_action"], found["tenant_id"]) == (str(other), "dead_letter", None)
    assert found["overdue"] > 86_400


@pytest.mark.django_db(transaction=True)
def test_a_reap_is_refused_until_it_has_an_actor_and_both_gates():
    policy_in_force()
    run, _ = run_in("claimed"), run_in("claimed", tenant_id="globex", claim_attempts=5)
    run_in("claimed")

    assert failure("reap") == (1, "refused (actor_required): name the person who decides with --actor")
    assert "reaper_disabled" in failure("reap", "--actor=ann")[1]
    assert "refused (dry_run_only)" in command("gates", "--enabled", "--actor=bob")
    assert "dry_run_only" in failure("reap", "--actor=ann")[1]
    assert "a reap is allowed" in command("gates", "--no-dry-run-only", "--actor=bob")
    assert leases.count_stale() == 3

    assert command("reap", "--actor=ann", f"--run={run}").endswith("1 to be retried, 0 poisoned\n")
    reaped = json.loads(command("reap", "--actor=ann", "--tenant=globex", "--format=json"))
    assert (reaped["refused"], reaped["dead_lettered"], reaped["actions"][0]["backoff"]) == (False, 1, None)
    assert leases.count_stale() == 1
    entries = AuditEntry.objects.filter(actor__in=["ann", "bob"])
    assert sorted(entries.values_list("actor", "action")) == [("ann", "reap")] * 2 + [("bob", "policy")] * 2


@pytest.mark.parametrize(
    "arguments",
    [
        ["reap", "--dry-run"],
        ["--enabled"],
        ["gates", "--limit=5"],
        ["--run=7"],
        ["--tenant="],
        ["reap", "--actor=\n7"],
    ],
)
def test_wrong_usage_exits_2(arguments):
    assert failure(*arguments)[0] == 2
