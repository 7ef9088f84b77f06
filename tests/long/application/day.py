"""What customers do during a deployment and a restart of the database, and how they judge it."""

import time
from collections import Counter
from itertools import groupby

from django.contrib.auth.models import User
from django.db import connections, transaction
from django.test import Client
from django.utils import timezone
from shop.billing import usage_by_tenant
from shop.models import Export
from shop.outbox import change_email
from shop.plans import apply_plan

from tenantfair import runs
from tenantfair.models import AuditEntry, Run
from tenantfair.tenants import tenant
from tests.long.application.tasks import BYSTANDER, CARELESS, FLOOD, TOKENS, digest
from tests.long.processes import stage

CALLS_A_SECOND = 3


def until(condition, what):
    """Wait for longer than a lease, which the restart may have orphaned. Poll seldom, to spare the CPU."""
    stage.until(lambda: condition() or time.sleep(0.5), what, seconds=150)


class Customer:
    def __init__(self, name, plan):
        apply_plan(name, plan)
        self.name, self.user, self.browser = name, User.objects.create(username=name), Client()
        self.browser.force_login(self.user)
        self.documents, self.emails, self.exports = [], [], []

    @transaction.atomic
    def upload(self, count):
        for _ in range(count):
            row = Export.objects.create(tenant=self.name)
            row.run_id = digest.using(tenant=self.name).enqueue(row.pk).id
            row.save()
            self.documents.append(row.pk)

    def change_email(self):
        self.emails.append(f"{len(self.emails)}@example.com")
        with tenant(self.name):
            change_email(self.user.pk, self.emails[-1])

    def export(self):
        """Start an export, and press the last one's cancel button every other time."""
        if len(self.exports) % 2:
            assert self.browser.post(self.exports[-1]).status_code == 200
        self.exports.append(self.browser.post("/exports/").url)


class Day:
    def __init__(self, fleet, service):
        self.fleet, self.service, self.began = fleet, service, timezone.now()
        self.flood, self.bystander = Customer(FLOOD, "pro"), Customer(BYSTANDER, "free")
        self.customers = self.flood, self.bystander

    def run(self, seconds):
        self.flood.upload(500 + 4 * seconds)
        careless = Customer(CARELESS, "free")
        careless.upload(1)
        (self.service.hopeless_row,) = careless.documents
        until(lambda: self.fleet.scale_up() or self.service.answered, "the gauge starts a worker")
        for disturb in (self.overload, self.fleet.deploy, self.restart, self.downgrade):
            disturb()
            self.work(seconds // 4)
        kept = len(self.service.answered.intersection(self.bystander.documents)) / len(
            self.bystander.documents
        )

        # The flood's own events and exports must not wait for the end of its backlog.
        unfinished = Run.objects.filter(finished_at=None)
        backlog = unfinished.filter(tenant_id=FLOOD, task_path=digest.module_path)
        hopeless = Export.objects.filter(pk=self.service.hopeless_row)
        until(hopeless.filter(state="failed").exists, "the hopeless request is given up")
        until(lambda: not unfinished.exclude(pk__in=backlog).exists(), "all but the backlog ends")
        assert runs.cancel_many(tenant_id=FLOOD).changed
        until(lambda: not runs.cancel_many(tenant_id=FLOOD).matched, "the backlog is cancelled")
        until(lambda: not Export.objects.filter(state="processing").exists(), "every row has its end")
        until(lambda: self.fleet.wanted() == 0, "the gauge asks for no worker")
        self.fleet.stop(self.fleet.live)
        assert {worker.exit_code() for worker in self.fleet.workers} == {0}
        self.judge(kept)

    def work(self, seconds):
        for second in range(seconds):
            self.fleet.scale_up()
            self.bystander.upload(CALLS_A_SECOND)
            for customer in self.customers:
                customer.change_email()
                if second % 6 < 2:
                    customer.export()
            time.sleep(1)  # the customers' pace

    def overload(self):
        self.service.overloaded_for = 8

    def downgrade(self):
        apply_plan(FLOOD, "free")

    def restart(self):
        self.fleet.server.restart()
        connections.close_all()

    def judge(self, kept):
        rows = {row.pk: row for row in Export.objects.all()}
        print("rows:", dict(Counter(row.state for row in rows.values())))
        print("refusals:", dict(self.service.refusals))
        print(f"workers started: {len(self.fleet.workers)}; history: {AuditEntry.objects.count()}")
        print(f"the bystander kept {kept:.2f} of its {len(self.bystander.documents)} calls")

        states = dict(Run.objects.values_list("run_id", "status"))
        assert [pk for pk, row in rows.items() if row.state != states[row.run_id]] == []
        assert [pk for pk, row in rows.items() if row.state == "failed"] == [self.service.hopeless_row]
        billed = {row["tenant"]: row["tokens"] for row in usage_by_tenant(self.began, timezone.now())}
        for customer in self.customers:
            completed = sum(rows[pk].state == "completed" for pk in customer.documents)
            answered = len(self.service.answered.intersection(customer.documents))
            assert completed <= billed[customer.name] / TOKENS[customer.name] <= answered
            # A receiver drops the repeats of an idempotency key.
            assert [
                email for (_, email), _ in groupby(self.service.events[customer.user.pk])
            ] == customer.emails
            assert {customer.browser.get(url).text for url in customer.exports} == {"completed", "cancelled"}
        assert not self.service.refusals["tokens"]
        assert kept >= 0.8
