"""Runs a product's flows in its environment, beside the worker, and has what the flows share."""

import email.policy
import subprocess
import sys
import time
from collections import Counter
from contextlib import contextmanager
from importlib import import_module
from importlib.metadata import version

import django
import psycopg
from django.apps import apps
from django.conf import settings


def until(condition, what):
    deadline = time.monotonic() + 300
    while not (found := condition()):
        assert time.monotonic() < deadline, f"never happened: {what}"
        time.sleep(0.2)  # polls another process
    return found


def runs(task="", **filters):
    return apps.get_model("tenantfair.Run").objects.filter(task_path__endswith=task, **filters)


def tenants_of(task):
    """Return how many runs of a task each tenant has."""
    return Counter(runs(task).values_list("tenant_id", flat=True))


def had_large_message(task):
    """Return whether a message was over the size limit of tasks that are not Celery's."""
    return any(len(str(run.args)) > 256 * 1024 for run in runs(task))


def wait_for_runs():
    until(lambda: not runs(finished_at=None).exists(), "every run ends")


def mails_to(address):
    """Return the mails for an address that Django's file backend has written."""
    texts = b"".join(path.read_bytes() for path in settings.EMAIL_FILE_PATH.glob("*"))
    mails = texts.split(b"\n" + b"-" * 79 + b"\n")[:-1]
    parsed = (email.message_from_bytes(mail, policy=email.policy.default) for mail in mails)
    return [mail for mail in parsed if address in mail["To"]]


@contextmanager
def beat(*arguments):
    command = [sys.executable, "-m", "celery", "--app=shop.celery", "--quiet", "beat", *arguments]
    with subprocess.Popen(command) as process:
        try:
            yield
            process.terminate()
            process.wait(60)
        finally:
            process.kill()


def main(product):
    django.setup()
    assert psycopg.pq.__impl__ != "python"
    print(", ".join(f"{name} {version(name)}" for name in (product, "celery", "django")))
    until(import_module("shop.celery").app.control.ping, "the worker answers a ping")
    try:
        for line in import_module(f"{__package__}.{product}.flows").flows():
            print(line)
        wait_for_runs()
    finally:
        counts = Counter(runs().values_list("scope_key", "task_path", "status"))
        for (tenant, task, status), number in sorted(counts.items()):
            print(f"{number:4} {status} {tenant or '-':8} {task}")
    assert {status for _, _, status in counts} == {"completed"}


if __name__ == "__main__":
    main(sys.argv[1])
