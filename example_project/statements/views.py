"""Two pages and a form: the customers, the imports of one with their progress, and the upload."""

from typing import Any

from django.contrib import messages
from django.db.models import Count, Q, QuerySet
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import get_object_or_404, redirect
from django.utils.functional import cached_property
from django.views.decorators.http import require_POST
from django.views.generic import FormView, ListView

from example_project.statements.forms import UploadForm
from example_project.statements.models import Customer, Import
from example_project.statements.tasks import stop
from example_project.statements.uploads import status_of, submit
from tenantfair import runs


class Customers(ListView):
    """Every customer, with how far its imports are."""

    template_name = "statements/customers.html"
    context_object_name = "customers"

    def get_queryset(self) -> QuerySet[Customer]:
        booked = Count("import", filter=Q(import__booked_at__isnull=False, import__problem=""))
        return Customer.objects.annotate(uploaded=Count("import"), booked=booked)


class Imports(ListView):
    """One customer's imports, newest first."""

    template_name = "statements/customer.html"
    context_object_name = "imports"
    paginate_by = 50

    @cached_property
    def customer(self) -> Customer:
        return get_object_or_404(Customer, slug=self.kwargs["slug"])

    def get_queryset(self) -> QuerySet[Import]:
        return Import.objects.filter(customer=self.customer).defer("content")

    def get_context_data(self, **kwargs: Any) -> dict[str, Any]:
        return super().get_context_data(customer=self.customer, **kwargs)


def progress(request: HttpRequest, slug: str, pk: int) -> JsonResponse:
    """How far one import is. The customer's page asks until there is an outcome."""
    imports = Import.objects.select_related("customer").defer("content")
    statement = get_object_or_404(imports, customer__slug=slug, pk=pk)
    status = status_of(statement)
    # A removal of the tenant ends a booking without `note_end`, and then deletes its batch.
    if not statement.outcome and (status is None or status.state == "cancelled"):
        statement.stopped_as = "cancelled" if status else "not booked"
    if status is None:
        return JsonResponse({"outcome": statement.outcome})
    return JsonResponse(
        {"state": status.state, "done": status.done, "total": status.total, "outcome": statement.outcome}
    )


@require_POST
def cancel(request: HttpRequest, slug: str, pk: int) -> HttpResponse:
    """Stop the booking of one import. The parts that are booked stay."""
    statement = get_object_or_404(Import.objects.defer("content"), customer__slug=slug, pk=pk)
    if statement.work_id and (status := status_of(statement)) and not status.has_ended:
        runs.cancel_batch(statement.work_id, tenant_id=slug)
        # `note_end` does so too, but not while the customer is paused.
        stop(pk, statement.work_id, "cancelled")
    return redirect("statements:customer", slug)


class Upload(FormView):
    """Takes one file and hands it to the queue; the answer comes before the work is done."""

    template_name = "statements/upload.html"
    form_class = UploadForm

    @cached_property
    def customer(self) -> Customer:
        return get_object_or_404(Customer, slug=self.kwargs["slug"])

    def get_context_data(self, **kwargs: Any) -> dict[str, Any]:
        return super().get_context_data(customer=self.customer, **kwargs)

    def form_valid(self, form: UploadForm) -> HttpResponse:
        data = form.cleaned_data
        statement = submit(self.customer, data["file"].name, data["text"], data["readings"])
        news = "is booked already" if statement.is_booked else "was taken in and will be booked soon"
        messages.success(self.request, f"{statement.file_name} {news}.")
        return redirect(self.customer)
