import json

from django.contrib.auth.models import Group
from django.http import JsonResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from opentelemetry import trace
from shop import tasks

from tenantfair import tenants


@csrf_exempt
def enqueue(request, tenant, name):
    order = json.loads(request.body)
    Group.objects.get_or_create(name=tenant)
    send = tasks.mail.delay if name == "mail" else getattr(tasks, name).enqueue
    with tenants.tenant(tenant):
        ids = [send(*order["args"]).id for _ in range(order["count"])]
    if order["fails"]:
        raise RuntimeError("the request fails after its enqueue")
    return JsonResponse({"ids": ids, "trace": f"{trace.get_current_span().get_span_context().trace_id:032x}"})


urlpatterns = [path("<tenant>/<name>", enqueue)]
