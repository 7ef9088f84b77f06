"""The result backend of `tenantfair://`."""

from __future__ import annotations

import base64
import math
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Final

from celery import Celery, states
from celery.backends.base import BaseBackend
from celery.exceptions import TaskRevokedError, TimeLimitExceeded, WorkerLostError
from celery.result import ResultSet, result_from_tuple
from kombu.exceptions import EncodeError

from tenantfair.conf import get_settings
from tenantfair.contrib.celery import canvas, chords, current, internals, replacing, results, waiting
from tenantfair.contrib.celery.messages import PREFIX
from tenantfair.contrib.celery.transport import from_any_thread, with_database
from tenantfair.core import payloads
from tenantfair.core.errors import safe_error_text
from tenantfair.exceptions import InvalidPayload, RunBusy, RunNotActive, RunNotFound
from tenantfair.runs.attempts import progress

_GROUP: Final = "group:"
# What a result can do without, if it would not fit otherwise.
_DISPENSABLE: Final = ("children", "args", "kwargs")
_SHORT_ERROR: Final = 200


class Backend(BaseBackend):  # type: ignore[misc]
    """Keeps a task's state and result in its run, for as long as the run is kept."""

    supports_native_join = True
    supports_result_compression = True
    # Pruning does it, so beat has nothing to clean up.
    supports_autoexpire = True

    def __init__(self, app: Celery, *args: Any, **kwargs: Any) -> None:
        super().__init__(app, *args, **kwargs)
        if not issubclass(app.GroupResult, _ReadsInPages):
            app.GroupResult = type("GroupResult", (_ReadsInPages, app.GroupResult), {})

    def meta_of(self, task_id: str, found: results.Found) -> dict[str, Any]:
        """Decode a result. Raises `ContentDisallowed` unless the app accepts its format."""
        meta: dict[str, Any] = {"status": found.status, "result": None, "traceback": None, "children": []}
        if found.stored is not None and found.stored.keys() != {"status"}:
            meta = self.meta_from_decoded(self._unpack(found.stored))
        elif found.run is not None and found.has_failed:
            meta["result"] = _error_of(found.run)
        return meta | {"task_id": task_id}

    def _get_task_meta_for(self, task_id: str) -> dict[str, Any]:
        attempt = current.of_task(task_id)
        own = attempt.result if attempt else None
        found = results.Found() if own and own["status"] in states.READY_STATES else _read(task_id)
        if attempt and found.note:
            attempt.clock(at_least=found.note.enqueued_at.timestamp())
        if own and (stored := results.newer(own, found.note)):
            found = results.Found(None, stored, stored["status"])
        return self.meta_of(task_id, found)

    def task_result_exists(self, task_id: str) -> bool:
        return bool(_read(task_id).status != states.PENDING)

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: Any = None, request: Any = None, **_: Any
    ) -> None:
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        if (attempt := current.of_task(task_id)) is None:
            note = partial(results.write_notes, [task_id], self._fitted(meta))
            current.write(partial(from_any_thread, note))  # a note counts only if it is newer than the run
            return
        if (
            result is None
            and state == states.SUCCESS
            and attempt.result
            and attempt.result["status"] == state
        ):
            # The task has stored its result with `update_state()`, and returns nothing.
            meta["result"] = self._unpack(attempt.result)["result"]
        is_progress = state not in states.READY_STATES and state != states.RETRY
        attempt.result = self._fitted(meta | {"added_to_chord": attempt.added_to_chord})
        if state not in states.READY_STATES:
            attempt.result["at"] = attempt.clock()
        # Readers learn of the end from the run's outcome, because the attempt may still lose its run.
        if is_progress:
            meter = attempt.context.running.monitor.meter
            detail = payloads.encode(attempt.result, what="result", task_path=PREFIX)
            meter.latest = progress.checked(0, None, str(state))._replace(detail=detail)

    def _forget(self, task_id: str) -> None:
        from_any_thread(partial(results.forget, task_id))

    def _save_group(self, group_id: str, result: Any) -> Any:
        stored = self._pack({"status": states.SUCCESS, "result": result.as_tuple()})
        from_any_thread(partial(results.write_notes, [_GROUP + group_id], stored))
        return result

    def _restore_group(self, group_id: str) -> dict[str, Any] | None:
        if (stored := _read(_GROUP + group_id).stored) is None:
            return None
        return {"result": result_from_tuple(self._unpack(stored)["result"], self.app)}

    def _delete_group(self, group_id: str) -> None:
        self._forget(_GROUP + group_id)

    def on_task_call(self, producer: Any, task_id: str) -> None:
        waiting.sent.task_ids.append(task_id)

    def wait_for_pending(
        self,
        result: Any,
        timeout: float | None = None,
        callback: Callable[..., Any] | None = None,
        propagate: bool = True,
        **options: Any,
    ) -> Any:
        """Do the waiting of `AsyncResult.get()`."""
        for _ in self._ready([result], None, timeout, **options):
            pass
        if propagate and result.failed() and options.get("on_interval"):
            # It raises the error of a chord's member, which must not depend on when the last poll was.
            options["on_interval"]()
        return result.maybe_throw(propagate=propagate, callback=callback)

    def iter_native(self, result: Any, timeout: float | None = None, **options: Any) -> Iterator[Any]:
        """Yield the id and the result of each member of a group as it ends, and then the inner groups."""
        single = [member for member in result.results if not isinstance(member, ResultSet)]
        yield from self._ready(single, result, timeout, **options)
        yield from ((each.id, each.results) for each in result.results if isinstance(each, ResultSet))

    def _ready(
        self,
        awaited: list[Any],
        group: Any,
        timeout: float | None,
        on_message: Callable[[Any], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        **_: Any,
    ) -> Iterator[tuple[str, dict[str, Any]]]:
        self._ensure_not_eager()
        for result, found in waiting.poll(awaited, group, timeout, on_interval):
            meta = self.meta_of(result.id, found)
            if on_message is not None:
                on_message(meta)
            if found.is_ready:
                internals.cache(result, meta)
                yield result.id, meta

    def mark_as_failure(
        self, task_id: str, exc: BaseException, traceback: Any = None, request: Any = None, **options: Any
    ) -> None:
        """Store a failure, even of a task that ignores its result, and pass it on to the next steps."""
        self._end_unsent(getattr(request, "chain", None), exc, states.FAILURE, traceback)
        super().mark_as_failure(task_id, exc, traceback, request, **options | {"store_result": True})

    def mark_as_revoked(self, task_id: str, reason: str = "", request: Any = None, **options: Any) -> None:
        """Revoke the task and the steps that follow it."""
        self._end_unsent(getattr(request, "chain", None), TaskRevokedError(reason), states.REVOKED)
        super().mark_as_revoked(task_id, reason, request, **options)

    def chord_error_from_stack(self, callback: Any, exc: BaseException) -> Any:
        """Fail a chord's body and the steps that follow it."""
        # Celery gives the members of a group the error itself.
        error = (exc.__cause__ or exc) if callback.subtask_type == "group" else exc
        self._end_unsent([callback], error, states.FAILURE)
        return super().chord_error_from_stack(callback, exc)

    def _end_unsent(self, signatures: Any, error: BaseException, state: str, traceback: Any = None) -> None:
        """Store an outcome for steps that will not be sent. Celery leaves out those within groups."""
        if not (task_ids := canvas.step_ids(signatures)):
            return
        meta = self._get_result_meta(self.prepare_exception(error), state, traceback, None)
        _for_end(partial(_end_steps, task_ids, self._fitted(meta | {"children": []})))

    def apply_chord(self, header_result_args: tuple[Any, Any], body: Any, **_: Any) -> None:
        """Have the members that Celery sends next collected into a batch."""
        group_id, members = header_result_args
        chords.announce(self.app, self.app.GroupResult(group_id, list(members)), body)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        """Have the chord of the running task wait for another member."""
        current.get().added_to_chord.append(result.as_tuple())

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        """Keep a member's result for the chord, and tell the chord unless its batch will."""
        attempt = current.of_task(request.id)
        if attempt is not None and (attempt.result or {}).get("status") != state:
            self.store_result(request.id, result, state, request=request)
        if request.group and (attempt is None or attempt.context.batch_id is None):
            join_id = canvas.join_id(request.group)
            _for_end(partial(chords.wake_join, join_id, has_succeeded=state == states.SUCCESS))

    def _fitted(self, meta: dict[str, Any]) -> results.Stored:
        """Return `meta` within the size limit. Celery fails a task whose result raises `EncodeError`."""
        limit = get_settings().max_payload_bytes
        choices = [meta, {name: value for name, value in meta.items() if name not in _DISPENSABLE}]
        if meta["status"] in states.EXCEPTION_STATES:
            error = self.exception_to_python(meta["result"])
            short = Exception(safe_error_text(repr(error)[:_SHORT_ERROR]))
            choices.append({"status": meta["status"], "result": self.prepare_exception(short)})
        for choice in choices:
            try:
                payloads.encode(stored := self._pack(choice, limit), what="the result", task_path=PREFIX)
            except InvalidPayload as error:
                problem = error
            else:
                return stored
        raise EncodeError(str(problem))

    def _pack(self, meta: dict[str, Any], limit: float = math.inf) -> results.Stored:
        if len(encoded := self.encode(meta)) > limit:
            raise InvalidPayload(f"the result has {len(encoded)} bytes, and MAX_PAYLOAD_BYTES is {limit}")
        if isinstance(encoded, str):
            return {"status": meta["status"], "text": encoded}
        return {"status": meta["status"], "base64": base64.b64encode(encoded).decode()}

    def _unpack(self, stored: results.Stored) -> Any:
        return self.decode(stored["text"] if "text" in stored else base64.b64decode(stored["base64"]))


class _ReadsInPages:
    """For `GroupResult`. While `get()` waits for a chord, Celery would read every member again and again."""

    results: list[Any]
    backend: Any

    def maybe_throw(self, callback: Any = None, propagate: bool = True) -> None:
        """Raise the error of a member, unless many before it are unfinished."""
        if callback is not None:
            super().maybe_throw(callback, propagate)  # type: ignore[misc]
            return
        for first in range(0, len(self.results), waiting.PER_POLL):
            page = self.results[first : first + waiting.PER_POLL]
            unread = [each for each in page if not (isinstance(each, ResultSet) or internals.is_cached(each))]
            found = from_any_thread(partial(results.read, [each.id for each in unread])) if unread else {}
            for member in unread:
                if found[member.id].is_ready:
                    internals.cache(member, self.backend.meta_of(member.id, found[member.id]))
            for member in page:
                if isinstance(member, ResultSet) or internals.is_cached(member):
                    member.maybe_throw(propagate=propagate)
            if not all(map(internals.is_cached, unread)):
                return


def _for_end(write: Callable[[], object]) -> None:
    """Make a write that follows a task's end. In its attempt, that outlasts a short outage."""
    (from_any_thread if current.attempt.get() is None else with_database)(write)


def _end_steps(task_ids: list[str], stored: results.Stored) -> None:
    results.write_notes(task_ids, stored)
    for found in results.read(task_ids).values():
        # A task that these steps replace waits for the one that has its id.
        if found.run is not None and not found.run.has_ended:
            with suppress(RunBusy, RunNotActive, RunNotFound):
                replacing.give_up(found.run.run_id, found.run.alias)


def _read(task_id: str) -> results.Found:
    return from_any_thread(partial(results.read, [task_id]))[task_id]


def _error_of(run: results.Row) -> Any:
    """Return the error of a run that has ended without a word to Celery."""
    error_name = (run.error_class or "").rpartition(".")[2]
    if run.state == "cancelled":
        return TaskRevokedError("expired" if error_name == "RunExpired" else "revoked")
    if run.state == "failed" and error_name == "TaskTimeout":
        return TimeLimitExceeded()
    return WorkerLostError(f"the run is {run.state}")
