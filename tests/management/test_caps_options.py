"""`tenantfair_caps configure`, `pause` and `resume`, and how the commands show the options."""

import json
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.utils import timezone

from tenantfair import claim, policy
from tenantfair.models import Partition, Policy, Run

pytestmark = pytest.mark.django_db


def run(line, command="tenantfair_caps"):
    """Return what the command wrote to standard output and to standard error."""
    out, err = StringIO(), StringIO()
    call_command(command, *line.split(), stdout=out, stderr=err)
    return out.getvalue(), err.getvalue()


def make_runs(tenant_id, count=1):
    for _ in range(count):
        Run.objects.create(tenant_id=tenant_id, task_path="t.t", wake_at=timezone.now())


def test_configure_sets_and_resets_options_before_the_first_worker():
    run("configure acme --weight 3 --rate 100/min --burst 5 --parent org")
    out, _ = run("configure acme --reset rate --reset burst --expected-version 1 --format json")
    assert json.loads(out) == {
        **{"scope_key": "acme", "cap": None, "version": 2, "paused": False, "paused_until": None},
        **{"weight": 3, "rate": None, "burst": None, "parent": "org", "max_backlog": None},
        "queue_caps": {},
        "queue_rates": {},
        "queue_pauses": {},
        "held_queues": [],
    }


def test_a_tenant_is_paused_and_resumed_in_one_queue():
    make_runs("acme")
    policy.inspect("acme")  # counts the run, as its commit would
    out, err = run("pause acme --queue default --for 2h")
    end = policy.inspect("acme").queue_pauses["default"].isoformat(timespec="seconds")

    assert (err, policy.get_default().paused_queues, policy.inspect("acme").paused) == ("", (), False)
    for text in (out, run("list")[0], run("--tenant acme", "tenantfair_inspect")[0]):
        assert f"default until {end}" in text
    assert 'still paused in "default"' in run("resume acme")[1]

    assert run("resume acme --queue default")[1] == ""
    assert policy.inspect("acme").queue_pauses == {}


def test_a_hold_is_marked_and_a_resume_names_the_pause_that_is_left():
    policy.pause("acme")
    Partition.objects.update(queue_pauses={"default": {"until": "2999-01-01T00:00:00+00:00", "held_for": 1}})

    assert "default until 2999-01-01T00:00:00+00:00 (hold)" in run("--tenant acme", "tenantfair_inspect")[0]
    assert "the whole tenant is paused too" in run("resume acme --queue default")[1]


def test_a_pause_in_a_queue_warns_of_an_unknown_queue_and_refuses_a_parent():
    assert "is not in the QUEUES" in run("pause --tenantless --queue snyc")[1]
    run("configure acme --parent org")

    with pytest.raises(CommandError, match="pause each of its members"):
        run("pause org --queue default")
    for line in ("acme --queue a --queue b", "acme globex --queue a", "acme --queue a --domain"):
        with pytest.raises(CommandError, match="name one TENANT"):
            run(f"pause {line}")


def test_caps_in_queues_are_set_one_at_a_time_shown_and_reset(settings):
    def stored(line):
        return json.loads(run(f"configure acme {line} --format json")[0])["queue_caps"]

    settings.TENANTFAIR = {"QUEUE_CAPS": {"exports": 1, "imports": 1, "a=b": 1}}
    assert stored("--queue-caps exports=3 --queue-caps a=b=2") == {"exports": 3, "a=b": 2}
    assert stored("--queue-caps imports=4 --queue-caps a=b=") == {"exports": 3, "imports": 4}

    settings.TENANTFAIR = {"QUEUE_CAPS": {"imports": 1, "video": 2}}
    policy.synchronize()
    assert "exports=3 (inactive), imports=4\n" in run("list")[0]
    assert "exports=3 (inactive), imports=4, video=2\n" in run("--tenant acme", "tenantfair_inspect")[0]
    assert stored("--queue-caps imports=5") == {"exports": 3, "imports": 5}
    assert stored("--reset queue-caps") == {}


@pytest.mark.parametrize(
    ("value", "words"),
    [("exports", "write QUEUE=N"), ("exports=0", "in 1.."), ("mail=3", "no cap to override")],
)
def test_a_bad_cap_in_a_queue_is_refused(settings, value, words):
    settings.TENANTFAIR = {"QUEUE_CAPS": {"exports": 1}}
    with pytest.raises(CommandError, match=words):
        run(f"configure acme --queue-caps {value}")
    assert not Partition.objects.exists()


def test_a_backlog_quota_is_set_shown_and_reset(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "DEFAULT_MAX_BACKLOG": 50}
    run("configure acme --max-backlog 7")
    run("configure big --max-backlog unlimited")
    assert [" ".join(line.split()) for line in run("list")[0].splitlines()] == [
        "TENANT CAP VERSION MAX BACKLOG",
        "(default) 100 1 -",
        "acme - 1 7",
        "big - 1 unlimited",
        "default max backlog: 50",
    ]
    assert "MAX BACKLOG" not in run("configure acme --reset max-backlog")[0]
    scopes = json.loads(run("--tenant acme --format json", "tenantfair_inspect")[0])["scopes"]
    assert scopes[0]["max_backlog"] == 50
    for wrong in ("0", "many"):
        with pytest.raises(CommandError):
            run(f"configure acme --max-backlog {wrong}")


def test_a_scope_a_queue_and_the_domain_are_paused_listed_and_resumed():
    targets = ["acme", "--tenantless", "--queue default", "--domain"]
    for target in targets:
        run(f"pause {target}")
    run("configure acme --weight 3")
    assert [" ".join(line.split()) for line in run("list")[0].splitlines()] == [
        "TENANT CAP VERSION WEIGHT PAUSED",
        "(default) 100 3 - -",
        "(tenantless) - 1 - yes",
        "acme - 2 3 yes",
        "all tenants are paused: nothing starts",
        'paused queues: "default"',
    ]
    listed = json.loads(run("list --format json")[0])
    assert (listed["overrides"], listed["domain"]["paused_queues"]) == ([], ["default"])
    assert [entry["paused"] for entry in listed["options"]] == [True, True]
    for target in targets:
        run(f"resume {target}")
    assert "paused" not in run("list")[0].lower()


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("configure acme", 2),
        ("configure acme --weight 0", 2),
        ("configure acme --rate fast", 2),
        ("configure acme --parent acme", 2),
        ("configure acme --weight 2 --reset weight", 2),
        ("configure acme --weight 2 --expected-version 4", 1),
        ("pause", 2),
        ("pause acme --domain", 2),
        ("pause acme --queue mail --task shop.send", 2),
        ("pause --queue mail --queue imports", 2),
        ("pause --queue=", 2),
        ("resume acme", 1),
    ],
)
def test_a_refused_command_changes_nothing(line, code):
    before = list(Policy.objects.values())
    with pytest.raises(CommandError) as caught:
        run(line)
    assert (caught.value.returncode, list(Policy.objects.values())) == (code, before)
    assert not Partition.objects.exists()


def test_names_that_look_mistyped_get_a_warning():
    policy.synchronize()
    make_runs("acme")
    policy.inspect("acme")  # Counts this transaction's runs, which creates the partition.
    assert 'Did you mean "acme"?' in run("pause acmee")[1]
    assert "starts a new group" in run("configure acme --parent holding")[1]
    assert 'Did you mean "holding"?' in run("configure --tenantless --parent holdnig")[1]
    assert run("pause holding")[1] == ""
    assert "still holds this tenant back" in run("resume acme")[1]
    assert "not in the QUEUES" in run("pause --queue defualt")[1]
    assert run("pause --queue default")[1] == ""


def test_inspect_shows_what_holds_a_tenant_back():
    policy.synchronize()
    policy.configure("acme", rate="1/h")
    make_runs("acme", 2)
    claim.claim_due(5, allow_in_transaction=True)
    until = policy.inspect("acme").held_until
    *_, header, row = run("", "tenantfair_inspect")[0].splitlines()
    assert header.split()[-5:] == ["RATE", "BURST", "HELD", "BY", "UNTIL"]
    assert row.split()[-4:] == ["1/h", "1", "rate_limited", until.isoformat(timespec="seconds")]
    (scope,) = json.loads(run("--format json", "tenantfair_inspect")[0])["scopes"]
    assert (scope["held_until"], scope["parked"]) == (until.isoformat(), True)


def test_a_queue_is_limited_and_paused_for_a_time():
    out, _ = run("limit default --cap 2 --rate 5/s --burst 3")
    assert "cap 2, rate 5/s, burst 3" in out
    out, _ = run("limit default --reset rate --format json")
    assert json.loads(out)["queue_limits"] == {"default": {"cap": 2, "rate": None, "burst": None}}
    assert "resumes at" in run("pause --queue default --for 30s")[0]


@pytest.mark.parametrize("flags", ["", "--cap 0", "--rate 5", "--burst 2", "--cap 1 --reset cap"])
def test_a_bad_limit_is_wrong_usage(flags):
    with pytest.raises(CommandError) as refusal:
        run(f"limit default {flags}")
    assert (refusal.value.returncode, policy.get_default().version) == (2, 0)
