"""A certificate of claims that race with enqueues, cancels, finishes and edits finds no fault."""

from contextlib import suppress
from random import Random
from threading import Event

import pytest
from django.db import connections
from psycopg.types.json import Jsonb

from tenantfair import policy
from tenantfair.exceptions import TenantFairError
from tests.certify.scene import certified
from tests.support.claims import open_claim_domain
from tests.support.db.rows import in_background

pytestmark = pytest.mark.slow

SCOPES = [f"t{n}" for n in range(8)]
CLAIM = """
    SELECT run_id FROM clock_timestamp() AS now,
        tenantfair_claim_queues(now, now - interval '1 hour', %s, 5, NULL, false, %s::text[], 0)
    WHERE claim_token IS NOT NULL
"""
ENQUEUE = """
    INSERT INTO tenantfair_run (tenant_id, queue_name, task_path, wake_at)
    SELECT %s, %s, 'tests.task', now() + %s * interval '1 ms' FROM generate_series(1, %s)
"""
CANCEL = """
    DELETE FROM tenantfair_run WHERE id IN (
        SELECT id FROM tenantfair_run WHERE scope_key = %s AND wake_at IS NOT NULL
        ORDER BY wake_at, id LIMIT 2 FOR UPDATE SKIP LOCKED
    )
"""


def work(session, random):
    queues = random.choice((None, ["mail"]))
    held = []
    for _ in range(60):
        scope, queue = random.choice(SCOPES), random.choice(("mail", "imports"))
        session.execute(ENQUEUE, [scope, queue, random.choice((0, 0, 30)), random.choice((1, 2, 4))])
        held += [row.run_id for row in session.execute(CLAIM, [random.choice((1, 1, 2, 8)), queues])]
        session.execute("DELETE FROM tenantfair_run WHERE run_id = ANY (%s::uuid[])", [held[:-2]])
        del held[:-2]


def interfere(session, random, done):
    while not done.is_set():
        scope = random.choice(SCOPES)
        session.execute(CANCEL, [scope])
        with suppress(TenantFairError):
            policy.put_override(random.choice((scope, "parent")), random.choice((1, 3, 9)))
            policy.configure(
                scope,
                weight=random.choice((1, 3)),
                rate=random.choice((None, None, "20/s")),
                parent=random.choice((None, "parent")),
            )
        done.wait(0.02)
    connections.close_all()


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(
    ("share", "limits", "cursors"),
    [
        ("starts", {}, 2),
        ("slots", {}, 2),
        ("slots", {"mail": {"turns": True}}, 3),
        ("slots", {"mail": {"cap": 6}}, 4),
    ],
)
def test_races_break_no_rule_and_leave_few_waits_unjudged(share, limits, cursors):
    def play():
        done = Event()
        editor = in_background(lambda: interfere(sessions[3], Random(3), done))
        try:
            for worker in [in_background(lambda n=n: work(sessions[n], Random(n))) for n in range(3)]:
                worker.result()
        finally:
            done.set()
            editor.result()

    with open_claim_domain() as domain:
        domain.options(share=share, queue_limits=Jsonb(limits))
        sessions = [domain.session() for _ in range(4)]
        certificate = certified(play)
    assert certificate.violations == []
    assert certificate.holds
    # Only the end of the recording cuts waits: at most one for each tenant and cursor.
    assert certificate.waits - certificate.judged <= cursors * len(SCOPES)
