"""Tasks that only the URLs import."""

from celery import Celery, shared_task

urlpatterns = []
second = Celery("second", set_as_current=False)


@shared_task(name="in_urls")
def in_urls():
    return "found"


@second.task(name="of_second_app")
def of_second_app():
    return "found"
