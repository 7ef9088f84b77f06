"""A Celery project as it was before it came to tenantfair. Its tasks note their calls in `calls`."""

from celery import Celery, Task
from celery.exceptions import Ignore, Reject

from tenantfair.tenants import current_tenant

app = Celery("shop", broker="tenantfair://", set_as_current=False)
app.conf.update(task_routes={"shop.mail": {"queue": "mail"}})

calls = []


def tenant_of(name, args, kwargs):
    return kwargs.get("customer")


@app.task(name="shop.note")
def note(*args, **kwargs):
    calls.append((current_tenant(), args, kwargs))
    return args[0] if args else None


@app.task(name="shop.mail")
def mail():
    calls.append("mail")


@app.task(name="shop.fan_out")
def fan_out(**options):
    note.apply_async(("child",), {"customer": "other"}, **options)


@app.task(name="shop.request", bind=True)
def request(self):
    calls.append(self.request)


class Hooked(Task):
    def before_start(self, task_id, args, kwargs):
        calls.append("before_start")

    def on_success(self, retval, task_id, args, kwargs):
        calls.append("on_success")

    def on_retry(self, exc, task_id, args, kwargs, einfo):
        calls.append(f"on_retry {type(exc).__name__}")

    def on_failure(self, exc, task_id, args, kwargs, einfo):
        calls.append(f"on_failure {type(exc).__name__}")

    def after_return(self, status, retval, task_id, args, kwargs, einfo):
        calls.append(f"after_return {status}")


@app.task(name="shop.hooked", base=Hooked, autoretry_for=(ConnectionError,), max_retries=1)
def hooked(error=None):
    errors = {"connection": ConnectionError, "value": ValueError, "exit": SystemExit, "ignore": Ignore}
    if error is not None:
        raise errors[error]


@app.task(name="shop.again", bind=True, max_retries=2)
def again(self, word, **options):
    calls.append((word, self.request.retries))
    raise self.retry(args=[word + "!"], exc=ValueError(word), **{"countdown": 60, **options})


@app.task(name="shop.polite", bind=True)
def polite(self):
    try:
        return 1 / 0
    except ZeroDivisionError:
        self.retry()


@app.task(name="shop.reject")
def reject(requeue):
    calls.append("reject")
    raise Reject("not now", requeue=requeue)


@app.task(name="shop.errback")
def errback(request, error, traceback):
    calls.append(f"errback {type(error).__name__}")


@app.task(name="shop.poll", bind=True, max_retries=6)
def poll(self):
    calls.append(self.request.retries)
    self.retry(countdown=60)
