"""On real workers, a customer whose service refuses it waits only with its calls to that service."""

from contextlib import closing

import pytest

from tenantfair import policy, runs
from tenantfair.models import Partition, Run
from tests.long.bystander.tasks import call_service, work
from tests.long.bystander.test_bystander import Scene

pytestmark = pytest.mark.django_db(transaction=True)

CUSTOMERS = [f"customer {number}" for number in range(10)]


def test_ten_customers_are_held_five_times_lose_no_run_and_get_their_mail(settings, tmp_path):
    answer = tmp_path / "answer"
    calls, mail = (Run.objects.filter(queue_name=name) for name in ("sync", "default"))
    held = Partition.objects.filter(queue_pauses__sync__has_key="held_for")

    def answer_with(wait):
        (tmp_path / "next").write_text(wait)
        (tmp_path / "next").replace(answer)

    def are_all_held():
        return held.count() == len(CUSTOMERS)

    with closing(Scene(tmp_path, 0, {})) as scene:
        settings.TENANTFAIR = scene.tenantfair
        settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": []}}
        for worker in [scene.start_worker() for _ in range(2)]:
            worker.until_said("reserved threads")
        answer_with("1h")
        runs.enqueue_many(
            runs.NewRun(task=call_service, args=[str(answer)], tenant_id=each, queue_name="sync")
            for each in CUSTOMERS * 20
        )

        # The first four holds would last an hour, so the mail has not waited for their end.
        for next_wait in ("1h", "1h", "1h", "2s"):
            scene.until(lambda: are_all_held() and not calls.exclude(claim_token=None).exists(), "all wait")
            runs.enqueue_many(runs.NewRun(task=work, tenant_id=each) for each in CUSTOMERS)
            scene.until(lambda: not mail.exclude(status="completed").exists(), "the mail is sent")
            assert {policy.inspect(each).held_by for each in CUSTOMERS} == {"paused"}
            answer_with(next_wait)
            for each in CUSTOMERS:
                policy.resume(each, queue="sync")

        # The fifth ends by itself.
        scene.until(are_all_held, "all are held again")
        answer_with("")
        scene.until(lambda: not calls.filter(finished_at=None).exists(), "all calls are made")

    assert set(calls.values_list("status", "failures")) == {("completed", 0)}
    assert (calls.count(), mail.count()) == (200, 40)
