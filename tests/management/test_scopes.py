"""Commands point out a mistyped tenant, and print every name so that it can be told from the others."""

import json
from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from tenantfair import policy
from tenantfair.models import Partition
from tests.support.factories import run_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def acme():
    policy.synchronize()
    run_in("queued", tenant_id="acme")


def run(command, *arguments):
    out, err = StringIO(), StringIO()
    call_command(f"tenantfair_{command}", *arguments, stdout=out, stderr=err)
    return out.getvalue(), err.getvalue()


@pytest.mark.parametrize(("typed", "shown"), [("ACME", '"ACME"'), ("ac\u200bme", r'"ac\u200bme"')])
def test_a_tenant_that_no_run_has_named_gets_a_warning_each_time(typed, shown):
    warning = f'Warning: no run has named the tenant {shown}. Did you mean "acme"?\n'

    assert run("caps", "set", typed, "3")[1] == warning
    assert run("caps", "set", typed, "4")[1] == warning
    assert run("inspect", "--tenant", typed)[1] == warning
    assert policy.inspect(typed).cap == 4


def test_a_known_tenant_gets_no_warning():
    assert run("caps", "set", "acme", "3")[1] == run("inspect", "--tenant", "acme")[1] == ""


def test_words_of_the_output_taken_for_tenants_get_the_right_command():
    assert "`tenantfair_caps default`" in run("caps", "set", "default", "9")[1]
    assert "--tenantless" in run("inspect", "--tenant", "(tenantless)")[1]


def test_reset_says_that_there_is_no_such_tenant():
    with pytest.raises(CommandError) as caught:
        run("caps", "reset", "acne")

    assert (caught.value.returncode, str(caught.value)) == (
        1,
        'there is no tenant "acne". Did you mean "acme"?',
    )


def test_the_option_tenant_never_means_tenantless():
    run("caps", "set", "--tenant", "acme", "3")
    assert run("inspect", "--tenant", "acme")[0].splitlines()[-1].split()[:2] == ["acme", "3"]
    run("caps", "reset", "--tenant", "acme")

    for arguments in (["set", "--tenant", "42"], ["reset", "--tenant"]):
        with pytest.raises(CommandError):
            run("caps", *arguments)
    assert list(Partition.objects.values_list("scope_key", "max_active")) == [("acme", None)]


def test_an_accent_typed_as_two_characters_names_the_same_tenant():
    run("caps", "set", "cafe\u0301", "3")

    assert policy.inspect("caf\u00e9").cap == 3


def test_columns_stay_aligned_and_labels_distinct():
    for tenant_id in (None, "(tenantless)", "a\u202e", "株式会社"):
        policy.put_override(tenant_id, 3)

    assert run("caps", "list")[0].splitlines() == [
        "TENANT          CAP  VERSION",
        "(default)       100        1",
        "(tenantless)      3        1",
        '"(tenantless)"    3        1',
        '"a\\u202e"         3        1',
        "株式会社          3        1",
        "share: slots",
    ]


def test_json_escapes_invisible_characters_and_keeps_the_value():
    tenant_id = "é\u202e\u2028\U000e0041x"

    text, _ = run("inspect", "--tenant", tenant_id, "--format", "json")

    assert text.replace("\n", "").isprintable()
    assert json.loads(text)["scopes"][0]["scope_key"] == tenant_id


def test_the_doctor_prints_no_control_characters():
    run_in("queued", task_path="shop.\x1b[2Jtask\u202e")
    out = StringIO()

    with pytest.raises(CommandError):
        call_command("tenantfair_doctor", stdout=out)

    assert r"shop.\x1b[2Jtask\u202e" in out.getvalue()
    assert out.getvalue().replace("\n", "").isprintable()


@pytest.mark.parametrize("line", ["inspect --scope acme", "caps pause --scope acme"])
def test_the_former_option_is_refused_with_the_name_of_todays(line):
    with pytest.raises(CommandError, match="pass --tenant") as refusal:
        run(*line.split())

    assert refusal.value.returncode == 2
