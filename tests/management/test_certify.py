"""`manage.py tenantfair_certify`: what it prints, how it ends."""

from __future__ import annotations

import json
from collections.abc import Iterator
from io import StringIO
from typing import Any
from unittest.mock import patch

import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from tenantfair.certify import recorder
from tests.certify.builds import FORGETFUL
from tests.certify.scene import claim
from tests.support.claims import ClaimDomain, open_claim_domain

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def backlogged_domain() -> Iterator[ClaimDomain]:
    with open_claim_domain() as found:
        found.policy(50)
        found.queued("hot", 40)
        found.queued("target", 40)
        yield found


def run(*arguments: str, expected: int = 0) -> str:
    """Run the command, see it end with a code, and return what it printed."""
    out = StringIO()
    code = 0
    try:
        call_command("tenantfair_certify", *arguments, stdout=out)
    except CommandError as error:
        code = error.returncode
    assert code == expected, out.getvalue()
    return out.getvalue()


def beside(backlogged_domain: ClaimDomain, *arguments: str, calls: int = 30, expected: int = 0) -> str:
    """The command while somebody claims."""
    wait = recorder._wait

    def claim_and_wait(*given: Any) -> str:
        session = backlogged_domain.session()
        for _ in range(calls):
            claim(backlogged_domain, by=session)
        return wait(*given)

    with patch.object(recorder, "_wait", claim_and_wait):
        return run("--seconds=0.2", *arguments, expected=expected)


def test_a_sound_domain_is_certified_and_exits_0(backlogged_domain: ClaimDomain) -> None:
    lines = beside(backlogged_domain).splitlines()
    assert lines[0].startswith("recorded ")
    assert lines[1].split() == [
        "TENANT",
        "WINDOWS",
        "GRANTS",
        "OUTCOMES",
        "CALLS",
        "RATIO",
        "A",
        "H",
        "S",
        "L",
    ]
    assert {line.split()[0] for line in lines[2:4]} == {"hot", "target"}
    for line in lines[2:4]:
        assert line.split()[2:] == ["1/1", "1/8", "2/2", "1.00", "2", "2", "32", "0"]
    assert lines[-1].startswith("certified: ")
    assert "grants 1.00, outcomes 0.12, calls 1.00" in lines[-1]


def test_the_json_document_carries_every_figure(backlogged_domain: ClaimDomain) -> None:
    found: dict[str, Any] = json.loads(beside(backlogged_domain, "--format=json"))
    assert found["database"] == "default"
    assert found["certified"] is True
    assert found["ratio"] == 1
    assert found["ratios"] == {"grants": 1, "outcomes": 0.125, "calls": 1}
    assert found["violations"] == []
    assert found["violation_count"] == 0
    assert found["windows"]["with_competitors"] == found["windows"]["eligible"] > 5
    assert found["windows"]["ineligible"].keys() == {"began", "open"}
    assert (found["judged"], found["waits"]) == (28, 31)
    one = found["scopes"][0]
    assert one["seen"] == {"grants": 1, "outcomes": 1, "calls": 2}
    assert one["bound"] == {"grants": 1, "outcomes": 8, "calls": 2}
    assert {key: one[key] for key in "AHSL"} == {"A": 2, "H": 2, "S": 32, "L": 0}
    assert len(found["claim_function"]) == 64


def test_a_build_that_breaks_a_rule_exits_1(backlogged_domain: ClaimDomain) -> None:
    backlogged_domain.replace(FORGETFUL)
    printed = beside(backlogged_domain, calls=5, expected=1)
    assert (
        "BROKEN: a claim records whose turn is next in the transaction that starts its runs:"
        " 1 runs leased without it, hot" in printed
    )
    assert printed.splitlines()[-1].startswith("NOT certified: ")


def test_where_nothing_is_claimed_nothing_is_certified_and_it_exits_2(backlogged_domain: ClaimDomain) -> None:
    printed = run("--seconds=0.2", expected=2)
    assert printed.splitlines()[-1].startswith("nothing to certify")


def test_scopes_can_be_hidden_and_left_out(backlogged_domain: ClaimDomain) -> None:
    printed = beside(backlogged_domain, "--anonymous", "--limit=1")
    assert "hot" not in printed
    assert "target" not in printed
    assert "and 1 more tenants, each further from its bound" in printed


def test_a_domain_without_turns_exits_2() -> None:
    with open_claim_domain() as backlogged_domain:
        backlogged_domain.pristine()
        run("--seconds=0.2", expected=2)


def test_clean_says_what_it_did(backlogged_domain: ClaimDomain) -> None:
    assert run("--clean") == "nothing to remove\n"
    backlogged_domain.db.execute("CREATE TABLE tenantfair_certify_journal ()")
    assert run("--clean") == "the recording was removed\n"
    assert run("--clean") == "nothing to remove\n"


def test_a_role_without_rights_exits_78(backlogged_domain: ClaimDomain) -> None:
    backlogged_domain.db.execute("CREATE ROLE tf_certify")
    try:
        backlogged_domain.db.execute("GRANT SELECT ON ALL TABLES IN SCHEMA public TO tf_certify")
        with connections["default"].cursor() as cursor:
            cursor.execute("SET ROLE tf_certify")
        run("--seconds=0.2", expected=78)
    finally:
        with connections["default"].cursor() as cursor:
            cursor.execute("RESET ROLE")
        backlogged_domain.db.execute("DROP OWNED BY tf_certify")
        backlogged_domain.db.execute("DROP ROLE tf_certify")


@pytest.mark.parametrize(
    "argument", ["--seconds=0", "--seconds=3601", "--seconds=x", "--calls=0", "--rows=-1", "--failures=x"]
)
def test_wrong_usage_exits_2(argument: str) -> None:
    with pytest.raises(CommandError, match="argument --"):
        call_command("tenantfair_certify", argument)
