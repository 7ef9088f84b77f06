"""The functions that the recipes call "your code"."""

import json
import os
import time
from contextlib import closing
from http.client import HTTPConnection
from types import SimpleNamespace

from shop.tokens import wait_for_tokens


def account_of(request):
    return request.user.username or None


def write_page(export_id, number):
    time.sleep(0.1)  # the work, so that a cancel can meet a running export


def call_service(text):
    wait_for_tokens(text["tokens"])
    return _send("/model", text)


def post(user_id, event, idempotency_key):
    if _send("/events", {"user": user_id, "key": idempotency_key, **event}).status_code != 200:
        raise ConnectionError


def _send(path, body):
    with closing(HTTPConnection("127.0.0.1", int(os.environ["SERVICE_PORT"]), timeout=60)) as service:
        service.request("POST", path, json.dumps(body))
        answer = service.getresponse()
        return SimpleNamespace(status_code=answer.status, headers=answer.headers, text="a summary")
