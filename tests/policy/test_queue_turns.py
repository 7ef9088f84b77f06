"""QUEUE_TURNS gives a queue its own turns, and no limit."""

import pytest
from django.core import checks
from django.core.management import call_command
from django.urls import reverse

from tenantfair import doctor, policy, runs
from tenantfair.claim import claim_due
from tenantfair.db import Database
from tenantfair.models import Run
from tenantfair.policy import QueueLimit
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def deploy(db, settings):
    def deploy(**keys):
        settings.TENANTFAIR = {"QUEUE_TURNS": ["slow"], **keys}
        return policy.synchronize()

    settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": ["default", "slow", "mail"]}}
    deploy()
    return deploy


def enqueue(queue, tenants, **options):
    return runs.enqueue_many(
        runs.NewRun(task=echo, tenant_id=each, queue_name=queue, **options) for each in tenants
    )


def starts_before_a_mail(queue="slow", tenants="a" * 8, **options):
    Run.objects.all().delete()
    Database("default").raw("DELETE FROM tenantfair_handover")  # the places of those that were claimed
    enqueue(queue, tenants, **options)
    (mail,) = enqueue("mail", tenants[-1])
    count = 0
    while (lease := claim_due(1, allow_in_transaction=True).leases[0]).run_id != mail:
        runs.finish([runs.Completed(lease, None)])
        count += 1
    return count


@pytest.mark.parametrize("keys", [{}, {"SHARE": "starts"}], ids=str)
@pytest.mark.parametrize("tenants", ["a" * 8, "abcdefgh"])
def test_a_mail_passes_a_listed_queue_whatever_its_priority(deploy, keys, tenants):
    deploy(**keys)
    assert starts_before_a_mail("slow", tenants, priority=10) <= 1


def test_the_other_queues_share_their_turns():
    assert starts_before_a_mail("default") == 8


def test_the_turns_survive_each_change_of_a_limit(deploy):
    for change, cap in (
        (lambda: policy.limit_queue("slow", cap=2), 2),
        (lambda: policy.limit_queue("slow", cap=None), 20),
        (lambda: policy.limit_queue("default", cap=1), 20),
        (lambda: deploy(QUEUE_LIMITS={"slow": {"cap": 3}}), 3),
        (deploy, 20),
    ):
        change()
        assert starts_before_a_mail() <= 1
        enqueue("slow", range(20))
        assert len(claim_due(20, allow_in_transaction=True).leases) == cap


def test_a_limit_from_run_time_survives_a_change_of_the_turns(deploy):
    policy.limit_queue("slow", cap=2)
    for turns in ([], ["slow"]):
        assert deploy(QUEUE_TURNS=turns).policy.queue_limits == {"slow": QueueLimit(cap=2)}


def test_the_turns_follow_the_setting(deploy):
    assert not deploy(QUEUE_TURNS=("slow", "slow")).changed
    assert deploy(QUEUE_TURNS=None).changed
    assert starts_before_a_mail() == 8


@pytest.mark.django_db(transaction=True)
def test_operators_see_what_they_would_without_turns(deploy, admin_client, capsys):
    def seen():
        call_command("tenantfair_caps", "list")
        lines = [line for line in capsys.readouterr().out.splitlines() if "slow" in line]
        page = admin_client.get(reverse("admin:tenantfair_queue_changelist")).text
        findings = [each.id for each in doctor.examine().findings]
        return lines, page.count("cap"), page.count("limit"), runs.explain(run_id).sentence, findings

    (run_id,) = enqueue("slow", "a")
    assert policy.get_default().queue_limits == {}
    with_turns = seen()
    deploy(QUEUE_TURNS=[])
    assert seen() == with_turns


@pytest.mark.parametrize(
    ("keys", "said"),
    [
        *(
            ({"QUEUE_TURNS": bad}, "a list of queue names")
            for bad in ("slow", [""], [1], ["\0"], {"slow": 1})
        ),
        ({"QUEUE_TURNS": ["x" * 3000]}, "at most 2600 bytes"),
        ({"QUEUE_TURNS": ["Slow"]}, "'Slow'"),
        ({"TENANT_MODE": "none"}, "['QUEUE_TURNS'] has no effect with the FIFO engine"),
    ],
)
def test_check_names_a_mistake(settings, keys, said):
    settings.TENANTFAIR = settings.TENANTFAIR | keys
    assert any(said in each.msg for each in checks.run_checks(tags=["tenantfair"]))
