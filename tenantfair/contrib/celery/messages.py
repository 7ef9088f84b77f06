"""A Celery message as a run stores it. The run has one argument: the result of `Message.stored()`."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any, Final
from uuid import NAMESPACE_OID, UUID, uuid5

from celery import Celery
from celery.utils.saferepr import saferepr
from kombu import compression, serialization
from kombu.exceptions import KombuError
from kombu.utils import json as kombu_json
from kombu.utils.encoding import ensure_bytes

from tenantfair.contrib.celery.options import NAME

PREFIX: Final = f"{NAME}:"
# How the names of the tasks begin that this package adds to an app.
OWN_TASKS: Final = "celery.tenantfair."
# The tasks that wait for a chord's members and send its body: ours, and Celery's for other result backends.
JOIN: Final = f"{OWN_TASKS}join_chord"
UNLOCK: Final = "celery.chord_unlock"
# The header and option with the number of replacements that have led to a task.
NESTING: Final = "replaced_task_nesting"

_JSON: Final = "application/json"
_REPR_CHARACTERS: Final = 1024
# The header in which the options are stored. A worker of 0.3 cannot load a message that has a new key.
_OPTIONS: Final = "tenantfair_options"
_PERSISTENT: Final = 2


def run_id_of(task_id: object) -> UUID:
    """Return the id of the run of a Celery task. Celery's ids are usually UUIDs, but may be any text."""
    try:
        return UUID(str(task_id))
    except ValueError:
        return uuid5(NAMESPACE_OID, str(task_id))


def further_run_id(task_id: object, sender: str | None) -> UUID:
    """Return the id of the run of a call whose task id names an unfinished run already."""
    first, _ = further_run_ids(task_id)
    return UUID(bytes=first.bytes[:8] + uuid5(first, str(sender)).bytes[8:])


def further_run_ids(task_id: object) -> tuple[UUID, UUID]:
    """Return the bounds of all such ids. They share their first half, so the index of ids finds them."""
    half = uuid5(run_id_of(task_id), "further").bytes[:8]
    return UUID(bytes=half + b"\x00" * 8), UUID(bytes=half + b"\xff" * 8)


@dataclass(frozen=True, kw_only=True, repr=False)
class Message:
    """A task message of Celery's protocol 2. The body stays as the app's serializer wrote it."""

    headers: Mapping[str, Any]
    body: str | bytes
    content_type: str
    content_encoding: str
    queue: str
    priority: int | None = None
    reply_to: str | None = None
    # The attempt, or else the call, that has sent it. A repetition has the same.
    sender: str | None = None
    # Its other properties: the options of `apply_async()` that Celery passes on to a broker.
    options: Mapping[str, Any] = field(default_factory=dict)

    @classmethod
    def load(cls, stored: Mapping[str, Any]) -> Message:
        """Return the message that `stored()` has given. It does not decode the body."""
        headers = dict(kombu_json.loads(stored["headers"]))
        fields = dict(stored, options=headers.pop(_OPTIONS, {}), headers=headers)
        if "base64" in fields:
            fields["body"] = base64.b64decode(fields.pop("base64"))
        return cls(**fields)

    def stored(self) -> dict[str, Any]:
        """Return the message as JSON values."""
        stored = dict(vars(self), headers=self.stored_headers())
        del stored["options"]
        if not isinstance(self.body, str):
            stored["base64"] = base64.b64encode(stored.pop("body")).decode()
        return stored

    def stored_headers(self) -> str:
        """Return the headers and options as text, since jsonb cannot hold dates, UUIDs and U+0000."""
        options = {name: _storable(value) for name, value in self.options.items()}
        return str(kombu_json.dumps({**self.headers, _OPTIONS: options} if options else self.headers))

    @property
    def properties(self) -> dict[str, Any]:
        """The message's properties, as Redis delivers them."""
        return {
            "correlation_id": self.task_id,
            "reply_to": self.reply_to or "",
            "delivery_mode": _PERSISTENT,
            "delivery_info": {"exchange": "", "routing_key": self.queue},
            "priority": self.priority or 0,
            "body_encoding": "base64",
            "delivery_tag": str(self.run_id),
            **self.options,
        }

    def as_in_redis(self) -> bytes:
        """Return the message as an item of a queue in Redis."""
        item = {
            "body": base64.b64encode(ensure_bytes(self.body)).decode(),
            "content-encoding": self.content_encoding,
            "content-type": self.content_type,
            "headers": self.headers,
            "properties": self.properties,
        }
        return str(kombu_json.dumps(item)).encode()

    @property
    def task_id(self) -> str:
        return str(self.headers["id"])

    @property
    def run_id(self) -> UUID:
        return run_id_of(self.task_id)

    @property
    def name(self) -> str:
        return str(self.headers["task"])

    @property
    def is_celerys_own(self) -> bool:
        """Whether the task is one that Celery defines, such as the one that waits for a chord."""
        return self.name.startswith("celery.")

    @property
    def is_join(self) -> bool:
        """Whether the task waits for a chord. Its arguments are the chord's members and body."""
        return self.name in (JOIN, UNLOCK)

    @property
    def retries(self) -> int:
        return int(self.headers.get("retries") or 0)

    @property
    def nesting(self) -> int:
        """How many calls of `replace()` have led to this message."""
        return int(self.headers.get(NESTING) or 0)

    def time(self, header: str) -> datetime | None:
        """Return the time in the header `eta` or `expires`. Celery takes one without a zone for UTC."""
        if not (text := self.headers.get(header)):
            return None
        moment = datetime.fromisoformat(text)
        return moment if moment.tzinfo else moment.replace(tzinfo=UTC)

    def with_headers(self, **changes: Any) -> Message:
        return replace(self, headers={**self.headers, **changes})

    def with_properties(self, properties: Mapping[str, Any]) -> Message:
        """Return a copy that also keeps those of the sent `properties` which do not follow from the rest."""
        known = self.properties | {"delivery_info": {}, "priority": self.priority}
        return replace(self, options=dict(item for item in properties.items() if item not in known.items()))

    def decode(self, app: Celery) -> tuple[Any, Any, dict[str, Any]]:
        """Return args, kwargs and the canvas. Raises `ContentDisallowed` unless the app accepts them."""
        body = self.body
        if method := self.headers.get("compression"):
            body = compression.decompress(body, method)
        accepted = serialization.prepare_accept_content(app.conf.accept_content)
        args, kwargs, canvas = serialization.loads(
            body, self.content_type, self.content_encoding, accept=accepted
        )
        return args, kwargs, canvas or {}

    def own_size(self, app: Celery) -> int:
        """Return the length that the body would have without the canvas."""
        try:
            args, kwargs, _ = self.decode(app)
        except KombuError:  # the app need not accept what it sends
            return len(self.body)
        body = serialization.dumps((args, kwargs), serialization.registry.type_to_name[self.content_type])[2]
        method = self.headers.get("compression")
        return len(compression.compress(body, method)[0] if method else body)

    def shown_arguments(self) -> tuple[Any, Any]:
        """Return args and kwargs for an operator. Only plain JSON is parsed, so that no code can run.

        Celery's own text for them is returned instead if it says something else: it names a date or a UUID,
        or the caller has set `argsrepr` or `kwargsrepr` to hide a value.
        """
        args_text, kwargs_text = self.headers.get("argsrepr"), self.headers.get("kwargsrepr")
        if self.content_type != _JSON or self.headers.get("compression"):
            return args_text, kwargs_text
        args, kwargs, _ = json.loads(self.body)
        return (
            args if args_text in (_text(args), _text(tuple(args))) else args_text,
            kwargs if kwargs_text == _text(kwargs) else kwargs_text,
        )


def latest_message(first: Any, state: Any) -> Message:
    """Return the last message that a run has received, from its argument and its state."""
    return Message.load((state or {}).get("message") or first)


def _storable(value: object) -> object:
    try:
        kombu_json.dumps(value)
    except (TypeError, ValueError):
        return _text(value)
    return value


def _text(value: object) -> str:
    return str(saferepr(value, _REPR_CHARACTERS))
