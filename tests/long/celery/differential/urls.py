"""A task that only the URLs import."""

from celery import shared_task

urlpatterns = []


@shared_task(name="in_urls")
def in_urls():
    return "found"
