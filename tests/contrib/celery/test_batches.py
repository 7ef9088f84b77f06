"""A task of celery-batches gets one request at a time."""

import pytest
from celery import Celery
from django.core.checks import run_checks

from tenantfair import runs
from tenantfair.tenants import current_tenant, tenant
from tenantfair.testing import drain
from tests.contrib.celery import project

pytestmark = pytest.mark.django_db

Batches = pytest.importorskip("celery_batches", reason="celery-batches is not installed").Batches


@pytest.fixture(params=["tenantfair://", "cache+memory://"])
def app(request, monkeypatch):
    app = Celery("events", broker="tenantfair://", backend=request.param, set_as_current=False)
    monkeypatch.setattr(project, "app", app)
    return app


class Unbatched(Batches):
    def __call__(self, *args, **kwargs):
        return self.run([self.request])


@pytest.mark.parametrize("base", [Batches, Unbatched])
def test_each_request_is_a_batch_of_its_own_tenant(app, base):
    @app.task(base=base, shared=False, flush_every=100)
    def ingest(requests):
        project.calls.append([(current_tenant(), each.id, list(each.args), each.kwargs) for each in requests])

    sent = []
    for name in ("acme", "globex"):
        with tenant(name):
            sent.append([(name, ingest.delay([1], level=name).id, [[1]], {"level": name})])
    drain()

    assert sorted(project.calls) == sent


def test_the_results_that_the_task_stores_are_kept(app):
    @app.task(base=Batches, shared=False, bind=True)
    def invert(self, requests):
        for each in requests:
            try:
                self.backend.mark_as_done(each.id, 1 / each.args[0], request=each)
            except ZeroDivisionError as error:
                self.backend.mark_as_failure(each.id, error)

    half, zero, text = invert.delay(2), invert.delay(0), invert.delay("two")
    drain()

    assert (half.result, zero.state, runs.get(text.id).state) == (0.5, "FAILURE", "failed")


def test_a_request_that_is_sent_again_comes_back(app):
    @app.task(base=Batches, shared=False)
    def count_down(requests):
        for each in requests:
            project.calls.append(left := each.args[0])
            if left:
                count_down.apply_async([left - 1], task_id=each.id)

    count_down.delay(2)
    drain()

    assert project.calls == [2, 1, 0]


def test_the_check_says_that_batching_is_lost(app):
    @app.task(base=Batches, shared=False)
    def ingest(requests):
        pass

    (message,) = run_checks(tags=["tenantfair"], databases=[])

    assert (message.id, "one request at a time" in message.hint) == ("tenantfair.W203", True)
