"""An ordinary Celery app. Nothing in it knows tenantfair, except that `tenant_of()` is written for it."""

from celery import Celery

from tests.long.processes import ledger

app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")
app.conf.beat_schedule = {"often": {"task": "shop.book", "schedule": 0.5, "args": ["beat", 0]}}


def tenant_of(name, args, kwargs):
    return None if name == total.name else args[0]


@app.task(name="shop.book", acks_late=True, reject_on_worker_lost=True)
def book(customer, number, gate=None):
    ledger.append({"event": "start", "tenant": customer, "number": number})
    if gate:
        with open(gate, "rb", buffering=0) as fifo:
            fifo.read(1)
    ledger.append({"event": "end", "tenant": customer, "number": number})


@app.task(name="shop.echo")
def echo(customer, number):
    return number


@app.task(name="shop.total")
def total(numbers):
    return sum(numbers)
