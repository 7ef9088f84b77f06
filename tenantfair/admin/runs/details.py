"""What a run's page shows: task, tenant and arguments, then its attempts, then whatever else is set."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Final
from urllib.parse import urlencode

from django.contrib import admin
from django.db.models import F, Func, TextField
from django.db.models.functions import Cast, Left, Length
from django.http import Http404
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair import frameworks
from tenantfair.admin.base.links import Links, shown_tenant, to_object_id
from tenantfair.admin.base.markup import (
    LONGEST_TEXT,
    badge,
    block,
    code,
    exact_time,
    json_block,
    link,
    moment,
    state_badge,
    tenant_cell,
    with_detail,
)
from tenantfair.admin.runs.attempts import attempt_list
from tenantfair.core.display import printable
from tenantfair.db import Database
from tenantfair.models import Batch, Run
from tenantfair.runs.attempts.progress import last_report

PAYLOAD: Final = ("args", "kwargs", "state", "result", "pending_signals", "metadata")

# A name with `_shown` is a method below that displays the column of that name.
_SECTIONS: Final = (
    (
        None,
        (
            *("task", "tenant_link", "args_shown", "kwargs_shown", "standing", "progress", "result_shown"),
            *("metadata_shown", "followed_end_shown", "on_end_shown"),
        ),
    ),
    (gettext_lazy("Attempts"), ("attempts", "poison_reason")),
    (
        gettext_lazy("Details"),
        (
            *("whole_id", "batch_link", "queue_name", "priority", "backend", "unique_key", "debounce_key"),
            *("serial_key_shown", "state_shown", "pending_signals_shown", "retry_limit", "timeout_shown"),
            *("failures", "claim_attempts", "claim_abandons", "checkpoint_seq", "workers"),
        ),
    ),
    (
        gettext_lazy("Times"),
        (
            *("tick_shown", "enqueued_at_shown", "wake_at_shown", "expires_at_shown", "started_at_shown"),
            *("last_attempted_at_shown", "claimed_at_shown", "poisoned_at_shown", "finished_at_shown"),
        ),
    ),
)
_EMPTY_PAYLOADS: Final = frozenset({None, "null", "[]", "{}", "()"})


def load_details(run: Run, links: Links, *, with_payload: bool) -> None:
    """Give `run` what its page shows beyond a list's columns. Raises `Http404` if it is gone."""
    # The database cuts the payloads, so that only what the page shows is sent.
    excerpts: dict[str, Func] = {}
    for field in PAYLOAD if with_payload else ():
        text = Cast(field, TextField())
        excerpts |= {f"{field}_start": Left(text, LONGEST_TEXT), f"{field}_length": Length(text)}
    row = Run.objects.using(run._state.db).filter(pk=run.pk)
    shows_progress = run.claimed_at and Database(row.db).value("may_read_progress")
    progress = {"report": last_report() if shows_progress else F("last_progress")}
    # Another framework can decode only whole values.
    framework = frameworks.owner(run.task_path) if with_payload else None
    encoded = ("args", "kwargs", "result") if framework else ()
    details: Any = row.values(
        "errors", "worker_ids", "on_end", "followed_end", *encoded, **excerpts, **progress
    ).first()
    if details is None:
        raise Http404
    if details.get("report") and not with_payload:
        details["report"]["message"] = ""
    vars(run).update(details, links=links, with_payload=with_payload)
    payloads = {
        field: json_block(details[f"{field}_start"], details[f"{field}_length"])
        for field in PAYLOAD
        if details.get(f"{field}_start") not in _EMPTY_PAYLOADS
    }
    if framework:
        # Its state and signals are left out: they may hold arguments that it hides.
        payloads = {field: shown for field, shown in payloads.items() if field == "metadata"}
        decoded = (*framework.shown_arguments(run.args, run.kwargs), framework.shown_result(run.result))
        for field, value in zip(encoded, decoded, strict=True):
            shown = value if isinstance(value, str) else json.dumps(value, indent=2, ensure_ascii=False)
            payloads |= {} if shown in _EMPTY_PAYLOADS else {field: block(shown)}
    vars(run).update(payloads=payloads, attempts=attempt_list(run, with_messages=with_payload))


def sections(run: Run | None) -> list[tuple[Any, dict[str, Any]]]:
    """Return the fieldsets of a run from `load_details()`, without what is empty or has its default."""
    filled = ((title, [name for name in names if _is_shown(run, name)]) for title, names in _SECTIONS)
    return [(title, {"fields": names}) for title, names in filled if names]


def _is_shown(run: Run | None, name: str) -> bool:
    loaded = vars(run) if run else {}
    if run is None or "payloads" not in loaded:
        return name in {"task", "tenant_link", "standing", "whole_id"}
    column = name.removesuffix("_shown")
    if column in PAYLOAD:
        return column in loaded["payloads"]
    special = {
        "progress": loaded.get("report"),
        "batch_link": run.batch_id,
        # Another framework decides on retries itself.
        "retry_limit": frameworks.owner(run.task_path) is None,
        "backend": run.backend != "default",
        # A key is made from the arguments, so it needs the same permission.
        "unique_key": loaded["with_payload"] and run.unique_key,
        "debounce_key": loaded["with_payload"] and run.debounce_key,
        "serial_key": loaded["with_payload"] and run.serial_key,
        "last_attempted_at": run.last_attempted_at not in {None, run.started_at},
        "workers": run.worker_ids,
    }
    return bool(special.get(column, loaded.get(column, True)))


def _to_the_second(field: str, label: Any = None) -> Callable[[Any, Run], str]:
    """Return a method that shows a time of the run with its seconds, which Django's format leaves out."""

    @admin.display(description=label or getattr(Run, field).field.verbose_name)
    def display(page: Any, run: Run) -> str:
        when = getattr(run, field)
        return "-" if when is None else exact_time(when)

    return display


def _payload(field: str) -> Callable[[Any, Run], str]:
    @admin.display(description=getattr(Run, field).field.verbose_name)
    def display(page: Any, run: Run) -> Any:
        return vars(run)["payloads"].get(field, "-")

    return display


def _run_link(run: Run, other: str) -> SafeString:
    """Return the id of another run, with a link unless it is pruned, has moved or is yet to be created."""
    pk = Run.objects.using(run._state.db).filter(run_id=other).values_list("pk", flat=True).first()
    return link(code(other), vars(run)["links"].page(Run, "change", pk) if pk else "")


class RunDetailsMixin:
    """The read-only fields of a run's page."""

    args_shown = _payload("args")
    kwargs_shown = _payload("kwargs")
    metadata_shown = _payload("metadata")
    state_shown = _payload("state")
    result_shown = _payload("result")
    pending_signals_shown = _payload("pending_signals")

    tick_shown = _to_the_second("tick")
    expires_at_shown = _to_the_second("expires_at")
    enqueued_at_shown = _to_the_second("enqueued_at")
    wake_at_shown = _to_the_second("wake_at")
    claimed_at_shown = _to_the_second("claimed_at", gettext_lazy("lease renewed at"))
    started_at_shown = _to_the_second("started_at")
    last_attempted_at_shown = _to_the_second("last_attempted_at")
    finished_at_shown = _to_the_second("finished_at")
    poisoned_at_shown = _to_the_second("poisoned_at")

    @admin.display(description=gettext_lazy("task"))
    def task(self, obj: Run) -> SafeString:
        return code(frameworks.task_name(obj.task_path))

    @admin.display(description=gettext_lazy("tenant"))
    def tenant_link(self, obj: Run) -> Any:
        links = vars(obj).get("links")
        url = links.tenant_page(obj.scope_key) if links else ""
        return shown_tenant(obj.scope_key, link(tenant_cell(obj.scope_key), url))

    @admin.display(description=gettext_lazy("state"))
    def standing(self, obj: Run) -> SafeString:
        if obj.awaits_key:
            return badge("waiting", _("waiting for its key"))
        if obj.awaits_signal and vars(obj)["word"] != "due":
            return badge("waiting", _("waiting for a signal"))
        state = state_badge(vars(obj)["word"])
        if obj.claimed_by is None:
            return state
        where = format_html(
            _("on {worker}, started {when}"),
            worker=printable(obj.claimed_by),
            when=moment(obj.last_attempted_at),
        )
        return with_detail(state, where)

    @admin.display(description=gettext_lazy("progress"))
    def progress(self, obj: Run) -> SafeString:
        report = vars(obj)["report"]
        count = report["done"] if report["total"] is None else _("%(done)s of %(total)s") % report
        return with_detail(format_html("{}", count), printable(report["message"]))

    @admin.display(description=gettext_lazy("Attempts"))
    def attempts(self, obj: Run) -> Any:
        return vars(obj)["attempts"]

    @admin.display(description=gettext_lazy("run id"))
    def whole_id(self, obj: Run) -> SafeString:
        return code(obj.run_id)

    @admin.display(description=gettext_lazy("batch"))
    def batch_link(self, obj: Run) -> SafeString:
        stage = _("after its failure") if obj.batch_stage is None else _("stage %d") % obj.batch_stage
        url = vars(obj)["links"].page(Batch, "change", str(obj.batch_id))
        return with_detail(link(code(obj.batch_id), url), stage)

    @admin.display(description=gettext_lazy("follows the end of"))
    def followed_end_shown(self, obj: Run) -> SafeString:
        ended = vars(obj)["followed_end"]
        return format_html("{} {}", _run_link(obj, ended["run_id"]), code(ended["state"]))

    @admin.display(description=gettext_lazy("on its end"))
    def on_end_shown(self, obj: Run) -> SafeString:
        on_end = vars(obj)["on_end"]
        last = _run_link(obj, on_end["run_id"]) if "run_id" in on_end else ""
        return format_html("{} {}", code(on_end["task_path"]), last)

    @admin.display(description=gettext_lazy("serial key"))
    def serial_key_shown(self, obj: Run) -> SafeString:
        query = urlencode({"scope": to_object_id(obj.scope_key), "key": obj.serial_key})
        return link(code(obj.serial_key), vars(obj)["links"].page(Run, query=query))

    @admin.display(description=gettext_lazy("time limit"))
    def timeout_shown(self, obj: Run) -> str:
        return f"{obj.timeout:,g} s"

    @admin.display(description=gettext_lazy("workers"))
    def workers(self, obj: Run) -> str:
        return printable(", ".join(dict.fromkeys(obj.worker_ids)))
