"""Celery's add-ons for Django keep working. `make test-products` tries django-celery-beat."""

from tests.long.processes.stage import until

SEND = """
from celery import chord
from django.core.mail import EmailMessage, send_mail
from tenantfair.tenants import tenant

# djcelery-email 3.0 reads this attribute, which Django 6.0 has removed.
EmailMessage.mixed_subtype = "mixed"

with tenant("acme"):
    send_mail("Welcome", "Hello", "shop@shop.test", ["ann@acme.test"])
    book.apply_async(["acme", 0, "/no/such/gate"], task_id="fails")
    book.apply_async(["acme", 0], task_id="revoked").revoke()
    chord([book.si("acme", 1), book.si("acme", 2)])(book.si("acme", 3).set(task_id="after the chord"))
"""


def test_django_celery_results_stores_states_and_djcelery_email_sends_mail(shop):
    shop.settings = "tests.long.celery.add_ons_settings"
    assert shop.manage("migrate", "django_celery_results").returncode == 0
    shop.send(SEND)

    shop.start_worker()
    until(lambda: "running" not in shop.statuses(), "all runs end")

    rows = shop.query("SELECT task_id, status, task_name FROM django_celery_results_taskresult")
    stored = {row["task_id"]: (row["status"], row["task_name"]) for row in rows}
    assert stored["fails"] == ("FAILURE", "shop.book")
    assert stored["revoked"] == ("REVOKED", "shop.book")
    assert stored["after the chord"] == ("SUCCESS", "shop.book")
    (letter,) = (shop.folder / "mail").iterdir()
    assert "To: ann@acme.test" in letter.read_text()
    assert shop.query("SELECT DISTINCT tenant_id FROM tenantfair_run") == [{"tenant_id": "acme"}]
