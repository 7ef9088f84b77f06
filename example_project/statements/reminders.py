"""A periodic task: each morning, customers are reminded of the statements that could not be booked."""

from collections.abc import Iterable
from datetime import timedelta

from django.core.mail import send_mail
from django.db.models import QuerySet
from django.utils import timezone

from example_project.statements.models import Customer, Import
from tenantfair import task
from tenantfair.tenants import current_tenant


def customers_to_remind() -> Iterable[str]:
    """Return the tenants that get a run of `remind`."""
    return _refused_since_yesterday().values_list("customer__slug", flat=True)


@task(queue_name="slow")
def remind() -> None:
    """Mail one customer the list of its refused statements."""
    customer = Customer.objects.get(slug=current_tenant())
    lines = [
        f"{each.file_name}: {each.problem}" for each in _refused_since_yesterday().filter(customer=customer)
    ]
    send_mail("Statements to upload again", "\n".join(lines), "statements@example.com", [customer.email])


def _refused_since_yesterday() -> QuerySet[Import]:
    return Import.objects.filter(booked_at__gte=timezone.now() - timedelta(days=1)).exclude(problem="")
