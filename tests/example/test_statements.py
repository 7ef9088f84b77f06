"""The example's own app: reading statements, booking them as runs of a customer's, and its pages."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import Any
from unittest.mock import Mock

import django
import pytest
from django.conf import settings
from django.contrib import admin
from django.core import mail
from django.core.files.uploadedfile import SimpleUploadedFile
from django.core.management import call_command
from django.test import Client, override_settings

from tenantfair import policy, runs
from tenantfair.testing import drain

pytestmark = pytest.mark.slow

LOCMEM = "django.core.mail.backends.locmem.EmailBackend"
MAIL: dict[str, Any] = (
    {"MAILERS": {"default": {"BACKEND": LOCMEM}}} if django.VERSION >= (6, 1) else {"EMAIL_BACKEND": LOCMEM}
)
GOOD = 'date,text,amount\n2026-03-01,"Rent, March",-950.00\n\n2026-03-02, Salary ,3100\n'
LONG = "date,text,amount\n" + "".join(f"2026-03-01,Rent,{number}\n" for number in range(1_200))


@pytest.fixture
def site(db: None) -> Iterator[Client]:
    """The example's app in the test database, and a client for its pages; both are gone with the test."""
    apps = [*settings.INSTALLED_APPS, "example_project.statements", "example_project.demo"]
    with override_settings(INSTALLED_APPS=apps, ROOT_URLCONF="example_project.urls", **MAIL):
        call_command("migrate", "statements", verbosity=0)
        mail.outbox = []
        yield Client()
        # The default admin site is the process's own: what the app put there goes with the app.
        for model in [each for each in admin.site._registry if each._meta.app_label == "statements"]:
            admin.site.unregister(model)


@pytest.fixture
def customer(site: Client) -> Any:
    from example_project.statements.models import Customer

    return Customer.objects.create(name="Acme", slug="acme", email="books@acme.example")


def progress_of(site: Client, statement: Any) -> dict[str, Any]:
    return site.get(f"/customers/acme/imports/{statement.pk}/progress/").json()


def test_an_upload_is_booked_in_parts_and_one_mail_follows_the_last(site: Client, customer: Any) -> None:
    from example_project.statements.models import Import, Transaction

    answer = site.post("/customers/acme/upload/", {"file": SimpleUploadedFile("march.csv", LONG.encode())})
    statement = Import.objects.get()

    assert answer.status_code == 302
    assert answer["Location"] == "/customers/acme/"
    assert runs.get_batch(statement.work_id).tenant_id == "acme"
    assert b"<progress" in site.get("/customers/acme/").content
    assert progress_of(site, statement) == {"state": "open", "done": 0, "total": 3, "outcome": ""}
    assert site.get(f"/customers/globex/imports/{statement.pk}/progress/").status_code == 404

    drain()

    assert list(Transaction.objects.order_by("position").values_list("amount", flat=True)) == [*range(1_200)]
    assert progress_of(site, statement)["outcome"] == "1200 transactions booked"
    assert b"<td>1200 transactions booked</td>" in site.get("/customers/acme/").content
    (message,) = mail.outbox
    assert (message.to, message.body) == (["books@acme.example"], "march.csv: 1200 transactions booked.")


def test_an_upload_from_a_german_spreadsheet_is_booked(site: Client, customer: Any) -> None:
    from example_project.statements.models import Transaction

    content = "Date;Text;Amount\r\n02.03.2026;Bücher;-1.034,90\r\n".encode("cp1252")
    site.post(
        "/customers/acme/upload/", {"file": SimpleUploadedFile("march.csv", content), "encoding": "cp1252"}
    )
    drain()

    assert str(Transaction.objects.get()) == "2026-03-02 Bücher -1034.90"


def test_a_bad_upload_is_refused_whole_and_the_customer_told(site: Client, customer: Any) -> None:
    from example_project.statements.models import Transaction
    from example_project.statements.uploads import submit

    submit(customer, "bad.csv", LONG + "2026-03-03,Books,free\n")
    drain()

    assert not Transaction.objects.exists()
    assert [sent.body for sent in mail.outbox] == ["bad.csv: refused, line 1202: 'free' is not an amount."]
    assert b"refused, line 1202: &#x27;free&#x27; is not an amount" in site.get("/customers/acme/").content


def test_the_cancel_button_stops_a_customers_own_import(site: Client, customer: Any) -> None:
    from example_project.statements.uploads import submit

    statement = submit(customer, "march.csv", LONG)
    button = f"/customers/acme/imports/{statement.pk}/cancel/"
    assert button in site.get("/customers/acme/").text
    assert site.post(button.replace("acme", "globex")).status_code == 404

    assert site.post(button).status_code == site.post(button).status_code == 302
    drain()

    assert progress_of(site, statement)["outcome"] == "cancelled"
    assert [sent.body for sent in mail.outbox] == ["march.csv: cancelled."]


def test_booking_from_the_admin_enqueues_only_what_has_no_open_batch(site: Client, customer: Any) -> None:
    from example_project.statements.admin import ImportAdmin
    from example_project.statements.models import Import
    from example_project.statements.uploads import submit

    queued, cancelled = submit(customer, "march.csv", GOOD), submit(customer, "april.csv", LONG)
    runs.cancel_batch(cancelled.work_id)

    ImportAdmin(Import, admin.site).book_imports(Mock(), Import.objects.all())

    assert Import.objects.get(pk=queued.pk).work_id == queued.work_id
    drain()
    assert [sent.subject for sent in mail.outbox] == ["Your statement march.csv", "Your statement april.csv"]


def test_a_part_that_starts_again_books_nothing_twice(customer: Any) -> None:
    from example_project.statements.models import Transaction
    from example_project.statements.tasks import book_part
    from example_project.statements.uploads import submit

    statement = submit(customer, "march.csv", GOOD)
    drain()
    book_part.call(statement.pk, 0)

    assert Transaction.objects.count() == 2


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        ("CAFFÈ".encode("mac_roman"), "The file is not text in UTF-8."),
        ("date".encode("utf-16-le"), "The file is not text in UTF-8."),
        (b"x" * (256 * 1024 + 1), "The file is larger than 256 KiB."),
        (b"", "The submitted file is empty."),
    ],
)
def test_an_upload_that_is_no_text_is_refused_at_once(
    site: Client, customer: Any, content: bytes, complaint: str
) -> None:
    answer = site.post("/customers/acme/upload/", {"file": SimpleUploadedFile("march.csv", content)})

    assert answer.status_code == 200
    assert complaint in answer.content.decode()


def test_the_pages_show_customers_and_page_through_imports(site: Client, customer: Any) -> None:
    for number in range(51):
        customer.import_set.create(file_name=f"{number}.csv")

    front = site.get("/").content.decode()
    first, second = (site.get(f"/customers/acme/?page={page}").content.decode() for page in (1, 2))

    assert 'href="/customers/acme/"' in front
    assert '<td class="number">51</td>' in front
    assert "50.csv" in first
    assert "Page 1 of 2" in first
    assert "0.csv" in second
    assert "Page 2 of 2" in second
    assert site.get("/customers/nobody/").status_code == 404


def test_the_page_of_a_customer_costs_the_same_for_many_imports(
    site: Client, customer: Any, django_assert_num_queries: Any
) -> None:
    for number in range(20):
        customer.import_set.create(file_name=f"{number}.csv")

    with django_assert_num_queries(3):
        site.get("/customers/acme/")


def test_the_load_enqueues_each_customer_s_share(site: Client) -> None:
    from example_project.statements.models import Import
    from tenantfair.models import Run

    call_command("load", noisy=5, quiet=2, each=3, verbosity=0)

    counts = {slug: Run.objects.filter(tenant_id=slug).count() for slug in ("noisy", "quiet-01", "quiet-02")}
    assert counts == {"noisy": 5, "quiet-01": 3, "quiet-02": 3}
    assert len(drain()) == 11
    assert set(Import.objects.values_list("transaction_count", flat=True)) == {10}


@override_settings(TENANTFAIR={"TENANT_MODE": "none"})
def test_the_load_names_no_tenants_where_there_are_none(site: Client) -> None:
    from tenantfair.models import Run

    call_command("load", noisy=2, quiet=1, each=1, verbosity=0)

    assert set(Run.objects.values_list("tenant_id", flat=True)) == {None}


def test_the_migrations_are_those_of_the_models(site: Client) -> None:
    call_command("makemigrations", "statements", check=True, dry_run=True, verbosity=0)


def test_only_customers_with_refused_statements_are_reminded(customer: Any) -> None:
    from django.utils import timezone

    from example_project.settings import TASKS, TENANTFAIR
    from example_project.statements.models import Customer

    Customer.objects.create(name="Globex", slug="globex", email="books@globex.example")
    for name in ("march.csv", "april.csv"):
        customer.import_set.create(file_name=name, problem="no header", booked_at=timezone.now())

    with override_settings(TASKS=TASKS, TENANTFAIR=TENANTFAIR):
        drain(now=timedelta(days=1))

    assert [(sent.to, sent.body.count("no header")) for sent in mail.outbox] == [([customer.email], 2)]


@pytest.mark.parametrize("saved_as", ["cp1250", "utf-16"])
def test_the_form_asks_for_an_encoding_and_takes_the_answer(site, customer, saved_as) -> None:
    content = "date,text,amount\n2026-03-02,Příjem,1\n"

    def upload(encoding: str) -> Any:
        file = SimpleUploadedFile("march.csv", content.encode(saved_as))
        return site.post("/customers/acme/upload/", {"file": file, "encoding": encoding})

    assert "not text in UTF-8. Choose its encoding" in upload("").content.decode()
    assert upload(saved_as).status_code == 302
    assert customer.import_set.get().content == content


def send(site, content):
    upload = {"file": SimpleUploadedFile("march.csv", content.encode("utf-8-sig"))}
    return site.post("/customers/acme/upload/", upload, follow=True).text


def test_a_file_is_booked_once_however_often_it_is_sent(site, customer):
    content = "date,text,amount\n2026-03-02,Rent,1\n"
    send(site, content)
    send(site, content)
    drain()

    assert "march.csv is booked already" in send(site, content)
    assert len(drain()) == 0
    assert [sent.body for sent in mail.outbox] == ["march.csv: 1 transaction booked."]


def test_a_cancelled_booking_says_how_much_is_booked_and_the_same_file_completes_it(site, customer):
    from example_project.statements.tasks import book_part

    send(site, LONG)
    statement = customer.import_set.get()
    book_part.call(statement.pk, 0)
    policy.pause("acme")

    page = site.post(f"/customers/acme/imports/{statement.pk}/cancel/", follow=True).text

    assert "stopped after 500 transactions; upload it again" in page
    assert "<progress" in send(site, LONG)
    policy.resume("acme")
    drain()
    assert [sent.body[:25] for sent in mail.outbox] == [
        "march.csv: stopped after ",
        "march.csv: 1200 transacti",
    ]
    assert customer.import_set.get().outcome == "1200 transactions booked"


def test_a_refused_file_does_not_count_as_booked(site, customer):
    send(site, "no statement")
    drain()

    assert [(each.uploaded, each.booked) for each in site.get("/").context["customers"]] == [(1, 0)]


def test_a_file_is_booked_once_although_it_is_sent_under_two_encodings(site, customer):
    for encoding in ("cp1252", "utf-8-sig"):
        file = SimpleUploadedFile("march.csv", "date,text,amount\n2026-03-02,Café,1\n".encode())
        site.post("/customers/acme/upload/", {"file": file, "encoding": encoding})
        drain()

    assert customer.import_set.get().transaction_set.count() == 1


@pytest.mark.parametrize("name", ["march.xlsx", "march.PDF", "renamed.csv"])
def test_another_kind_of_file_is_told_that_it_is_not_csv(site, customer, name):
    page = site.post("/customers/acme/upload/", {"file": SimpleUploadedFile(name, b"PK\x03\x04\xff")}).text

    assert "This is not a CSV file" in page
    assert "Choose its encoding" not in page


def test_a_booking_that_a_removal_has_ended_says_what_is_booked(site, customer):
    from example_project.statements.tasks import book_part
    from example_project.statements.uploads import submit

    statement = submit(customer, "march.csv", LONG)
    policy.pause("acme")
    runs.cancel_batch(statement.work_id)
    assert progress_of(site, statement)["outcome"] == "cancelled"

    book_part.call(statement.pk, 0)
    assert runs.remove_tenant("acme").removed
    assert progress_of(site, statement)["outcome"].startswith("stopped after 500 transactions")


@pytest.mark.parametrize(
    ("again", "imports"),
    [
        (GOOD.replace("\n", "\r\n"), 1),
        ("March\nAmount;Date;Text\n3.100,00;02.03.2026;Salary\n-950,00;01.03.2026;Rent, March", 1),
        (GOOD.replace("Salary", "Bonus"), 2),
        (GOOD + "2026-03-02,Salary,3100\n", 2),
    ],
)
def test_two_statements_are_the_same_if_their_rows_are(site, customer, again, imports):
    send(site, GOOD)
    send(site, again)
    drain()

    assert [each.is_booked for each in customer.import_set.all()] == [True] * imports
    assert len(mail.outbox) == imports


def test_a_cancelled_part_gives_no_outcome_until_the_batch_has_ended(site, customer):
    from tenantfair.models import Run

    send(site, LONG)
    statement = customer.import_set.get()
    first, _second, last = Run.objects.order_by("id")
    Run.objects.filter(pk=last.pk).update(wake_at=last.wake_at + timedelta(hours=1))
    runs.cancel(first.run_id)
    drain()
    assert (progress_of(site, statement)["outcome"], mail.outbox) == ("", [])
    assert "<progress" in site.get("/customers/acme/").text

    drain(now=timedelta(hours=2))

    outcome = "stopped after 700 transactions; upload it again to book the rest"
    assert progress_of(site, statement)["outcome"] == outcome
    assert [sent.body for sent in mail.outbox] == [f"march.csv: {outcome}."]


def test_an_operators_cancel_of_the_batch_sends_one_mail(site, customer):
    send(site, LONG)
    runs.cancel_batch(customer.import_set.get().work_id)
    drain()

    assert [sent.body for sent in mail.outbox] == ["march.csv: cancelled."]


def test_a_poisoned_part_gives_no_outcome_and_the_same_file_books_the_rest(site, customer):
    from django.utils import timezone

    from tenantfair.models import Run

    send(site, LONG)
    poisoned = {
        "poisoned_at": timezone.now(),
        "poison_reason": "max_claim_attempts_exceeded",
        "wake_at": None,
    }
    Run.objects.filter(pk=Run.objects.earliest("id").pk).update(**poisoned)
    drain()
    assert customer.import_set.get().outcome == ""

    send(site, LONG)
    drain()

    assert [sent.body for sent in mail.outbox] == ["march.csv: 1200 transactions booked."]
