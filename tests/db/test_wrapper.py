"""Which statements tie a coroutine to its session."""

from django.db.models import Count
from psycopg.sql import SQL

from tenantfair.db.wrapper import may_change_session
from tenantfair.models import Run
from tenantfair.sql import statement


def test_queries_of_tables_and_the_packages_own_statements_leave_a_session_as_it_was():
    ids = Run.objects.order_by().values("pk")
    plain = [
        *(str(each.query) for each in (ids, ids.union(ids), ids.annotate(Count("tenant_id")))),
        'SELECT COUNT(*) FROM (SELECT 1 FROM "t") subquery',
        'UPDATE "t" SET "a" = %s',
        "select 1;",
        "SET LOCAL app.tenant = 1",
        statement("enqueue_keyed_runs"),
    ]

    assert list(filter(may_change_session, plain)) == []


def test_any_other_statement_may_change_it():
    others = [
        "SET ROLE acme",
        "/* note */ SET ROLE acme",
        "SELECT 1; SET ROLE acme",
        "LISTEN news",
        "CREATE TEMP TABLE t ()",
        "SELECT a INTO TEMP t FROM u",
        "SELECT enter_tenant(%s)",
        "SELECT * FROM enter_tenant (%s)",
        "SELECT set_config('app.tenant', name, false) FROM t",
        "SELECT pg_try_advisory_lock(id) FROM t",
        SQL("SET ROLE acme"),
    ]

    assert list(filter(may_change_session, others)) == others
