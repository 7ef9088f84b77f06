"""The page of leases: who sees what, and who may reap and set the gates."""

import pytest

from tenantfair import leases, policy, runs
from tenantfair.models import AuditEntry
from tests.support.admin_pages import messages_of, page_of, person
from tests.support.factories import lease_of, policy_in_force, run_in

pytestmark = pytest.mark.django_db

URL = "/admin/tenantfair/lease/"
OPEN = {"reaper_enabled": True, "reaper_dry_run_only": False}


def reap(client, *chosen, **fields):
    return client.post(
        URL, {"action": "reap", "_selected_action": list(map(str, chosen)), **fields}, follow=True
    )


def test_each_step_needs_its_permission():
    policy_in_force(**OPEN)
    run = run_in("claimed")
    assert person("view_run", "reap_lease", name="blind").get(URL).status_code == 403
    viewer = person("view_lease")
    page = page_of(viewer.get(URL))
    assert run.run_id.hex[-8:] in page.text
    assert "Reaping allowed: yes Dry runs only: no" in page.text
    assert not {"_selected_action", "enabled"} & page.fields.keys()
    assert URL in page_of(viewer.get("/admin/")).links
    assert reap(viewer, run, post="yes").status_code == 403
    assert viewer.post(URL, {"action": "gates", "expected_version": 1}).status_code == 403
    assert viewer.get(f"{URL}{run.pk}/change/").status_code == 404
    assert leases.count_stale() == 1


def test_text_stays_text_and_no_secret_is_shown():
    policy_in_force(**OPEN)
    run = run_in("claimed", tenant_id="<b>x", task_path="<i>y", claimed_by="<u>z", args=["secret"])
    client = person("view_lease", "reap_lease", "view_run")
    for response in (client.get(URL), reap(client, run)):
        page = page_of(response)
        assert "<b>x <i>y <u>z 1 of 5" in page.text
        assert "retry it in 10 s" in page.text
        assert page.forbidden == []
        assert not any(secret in response.content.decode() for secret in ("secret", str(run.claim_token)))
    found = client.get(next(link for link in page.links if "?q=" in link))
    assert list(found.context["cl"].result_list) == [run]


def test_only_what_was_confirmed_and_is_still_expired_is_reaped():
    policy_in_force(**OPEN)
    client = person("view_lease", "reap_lease")
    retried, poisoned, renewed = run_in("claimed"), run_in("claimed", claim_attempts=5), run_in("claimed")
    assert messages_of(reap(client)) == ["No expired lease is selected."]

    question = page_of(reap(client, listed="1"))
    assert "Reap 3 expired leases?" in question.text
    assert leases.count_stale() == 3
    newcomer = run_in("claimed")
    runs.heartbeat([lease_of(renewed)])
    answer = reap(client, *question.fields["_selected_action"], post="yes", listed="1")

    assert messages_of(answer) == [
        "Reaped: 1 to be retried, 1 poisoned. Left alone, because locked or no longer expired: 1."
    ]
    assert [runs.get(run.run_id).state for run in (retried, poisoned)] == ["scheduled", "poisoned"]
    assert [each.run_id for each in leases.stale()] == [newcomer.run_id]
    assert AuditEntry.objects.get(action="reap").actor == "staff"


def test_the_gates_refuse_a_reap_and_are_set_by_compare_and_set():
    policy_in_force()
    run = run_in("claimed")
    client = person("view_lease", "reap_lease", "change_policy")
    assert "not allowed" in messages_of(reap(client, run, post="yes"))[0]
    (version,) = page_of(client.get(URL)).fields["expected_version"]

    client.post(URL, {"action": "gates", "enabled": "on", "expected_version": version}, follow=True)
    stale_form = client.post(URL, {"action": "gates", "expected_version": version}, follow=True)

    assert "changed in the meantime" in page_of(stale_form).text
    assert (policy.get_default().reaper_enabled, policy.get_default().reaper_dry_run_only) == (True, False)
    assert AuditEntry.objects.get(actor="staff").after == OPEN
    assert client.post(URL, {"action": "gates"}).status_code == client.post(URL).status_code == 400


@pytest.mark.urls("tests.admin.limited_urls")
@pytest.mark.django_db(transaction=True)
def test_limited_staff_see_and_reap_only_their_own_tenants_leases():
    policy_in_force(**OPEN)
    other, own = run_in("claimed", tenant_id="globex"), run_in("claimed")
    client = person("view_lease", "reap_lease", "change_policy")

    page = page_of(client.get(URL))
    assert "1 expired lease " in page.text
    assert "globex" not in page.text
    assert page_of(reap(client, listed="1")).fields["_selected_action"] == [str(own)]
    assert reap(client, "no id", post="yes").status_code == 404
    assert client.post(URL, {"action": "gates", "expected_version": 1}).status_code == 403
    reap(client, own, other, post="yes")
    assert [each.run_id for each in leases.stale()] == [other.run_id]
