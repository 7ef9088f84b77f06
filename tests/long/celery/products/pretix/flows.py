"""Customers of two organisers buy tickets, and the organisers export orders and create vouchers."""

import re
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

from django.db import connections
from django.test import Client
from django.utils.timezone import now
from django_scopes import scopes_disabled
from pretix.base.models import Organizer, User
from pretix.base.settings import GlobalSettingsObject

from tests.long.celery.products.using import had_large_message, mails_to, tenants_of, until, wait_for_runs

TICKETS = 5
VOUCHERS = {"opera": 12_500, "circus": 10}


class Shop:
    """An organiser's event with a few free tickets."""

    @scopes_disabled()
    def __init__(self, slug):
        self.slug, self.public, self.control = slug, f"/{slug}/gala/", f"/control/event/{slug}/gala/"
        organizer = Organizer.objects.create(name=slug, slug=slug)
        self.event = organizer.events.create(
            name="Gala",
            slug="gala",
            date_from=now() + timedelta(days=30),
            live=True,
            plugins="pretix.plugins.ticketoutputpdf",
        )
        self.event.settings.ticket_download = self.event.settings.ticketoutput_pdf__enabled = True
        self.event.settings.attendee_names_asked = self.event.settings.invoice_address_asked = False
        self.item = self.event.items.create(name="Ticket", default_price=0, admission=True)
        self.event.quotas.create(name="Seats", size=TICKETS).items.add(self.item)
        self.customers = [f"customer{number}@{slug}.test" for number in range(TICKETS)]
        user = User.objects.create_user(f"staff@{slug}.test", "secret")
        organizer.teams.create(all_events=True, all_event_permissions=True).members.add(user)
        self.staff = Client()
        self.staff.post("/control/login", {"email": user.email, "password": "secret"})

    def add_to_cart(self, client):
        return submit(client, f"{self.public}cart/add", {f"item_{self.item.pk}": 1})[-1]

    def buy(self, customer):
        client = Client()
        added = self.add_to_cart(client)
        assert added["success"], added
        client.post(f"{self.public}checkout/questions/", {"email": customer}, follow=True)
        ordered = submit(client, f"{self.public}checkout/confirm/", {})[-1]
        assert ordered["success"], ordered
        connections.close_all()

    def export_orders(self):
        form = {"exporter": "orderlist", "orderlist-_format": "orders:default"}
        done = submit(self.staff, f"{self.control}orders/export/do", form)[-1]
        assert done["success"], done
        return self.staff.get(done["redirect"]).getvalue().decode()

    def create_vouchers(self):
        """Return the percentages that the page has shown. Its view is atomic, and waits for the task."""
        codes = "\r\n".join(f"{number:016}" for number in range(VOUCHERS[self.slug]))
        form = {"codes": codes, "itemvar": self.item.pk, "max_usages": 1, "min_usages": 1}
        *waiting, done = submit(self.staff, f"{self.control}vouchers/bulk_add", form | {"price_mode": "none"})
        assert done["success"], done
        with scopes_disabled():
            assert self.event.vouchers.count() == VOUCHERS[self.slug]
        return {answer["percentage"] for answer in waiting if "percentage" in answer}


def submit(client, url, form):
    """Post a form and poll for its task, as pretix's script does. Return all answers."""
    answers = [client.post(url, form | {"ajax": 1}).json()]

    def is_ready():
        if not answers[-1]["ready"]:
            answers.append(client.get(answers[0]["check_url"]).json())
        return answers[-1]["ready"]

    until(is_ready, f"the task of {url} ends")
    return answers


def flows():
    GlobalSettingsObject().settings.update_check_perform = False
    shops = [Shop(slug) for slug in VOUCHERS]
    with ThreadPoolExecutor(6) as browsers:
        for order in [browsers.submit(shop.buy, customer) for shop in shops for customer in shop.customers]:
            order.result()
    wait_for_runs()
    for shop in shops:
        for customer in shop.customers:
            (mail,) = mails_to(customer)
            (ticket,) = (part for part in mail.walk() if part.get_content_type() == "application/pdf")
            assert ticket.get_content().startswith(b"%PDF")
        late = shop.add_to_cart(Client())
        assert "no longer available" in late["message"], late
        assert sorted(re.findall(r"\w+@\w+\.test", shop.export_orders())) == shop.customers
        yield f"{shop.slug}: {TICKETS} orders, each with one mail and its PDF; sold out; orders exported"

    shown = set().union(*(shop.create_vouchers() for shop in shops))
    assert any(0 < percentage < 100 for percentage in shown), shown
    assert had_large_message("async_execute")
    yield f"{sum(VOUCHERS.values())} vouchers created, with {len(shown)} steps of progress shown"

    wait_for_runs()
    login = {"Authorization": f"Basic {b64encode(b'metrics:secret').decode()}"}
    metrics = Client().get("/metrics", headers=login).text
    assert 'pretix_celery_tasks_queued_count{queue="checkout"} 0' in metrics
    assert 'add_items_to_cart",status="expected-error"} 2' in metrics
    assert mails_to("admin@pretix.test") == []
    yield "/metrics counts the queues and the two refused carts, of which ADMINS heard nothing"

    tenants = [str(shop.event.organizer_id) for shop in shops]
    assert tenants_of("perform_order") == dict.fromkeys(tenants, TICKETS)
    assert tenants_of("export.export") == tenants_of("async_execute") == dict.fromkeys(tenants, 1)
