"""Makes the tenant of a request current while its view runs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from copy import copy
from functools import partial
from typing import Any, Final, cast

from asgiref.sync import iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.contrib.auth.signals import user_logged_out
from django.core.exceptions import BadRequest, PermissionDenied, SynchronousOnlyOperation
from django.http import Http404, HttpRequest
from django.http.response import HttpResponseBase
from django.utils.module_loading import import_string

from tenantfair.conf import get_settings
from tenantfair.conf.values import SETTING
from tenantfair.db.other_connections import on_other_connections
from tenantfair.db.transactions import has_broken_transaction
from tenantfair.exceptions import ConfigurationError, InvalidTenant
from tenantfair.tenants import RequestSource, chosen_tenant, tenant_from, tenant_text, validate_tenant
from tenantfair.utils import commit_callbacks
from tenantfair.utils.context_variables import override

__all__ = ["TenantMiddleware"]

Handler = Callable[[HttpRequest], HttpResponseBase] | Callable[[HttpRequest], Awaitable[HttpResponseBase]]

_current: Final[ContextVar[_RequestTenant]] = ContextVar("tenantfair_request")


class TenantMiddleware:
    """Makes a tenant current for what a request enqueues.

    `TENANTFAIR["TENANT_FROM_REQUEST"]` is the dotted path of a synchronous callable that is given the request
    and returns a tenant id, or None for a request that has no tenant. Text that cannot name a tenant ends the
    request with 400; a value of another type than string, integer or UUID is a `ConfigurationError`.
    It is called before the view, and again if the view authenticates someone else, as API frameworks do.
    The body of a streaming response is sent after the tenant is no longer current.
    Works in synchronous and asynchronous stacks.
    """

    sync_capable = True
    async_capable = True

    def __init__(self, get_response: Handler) -> None:
        path = get_settings().tenant_from_request
        if path is None:
            raise ConfigurationError(
                f"TenantMiddleware needs {SETTING}['TENANT_FROM_REQUEST'], the dotted path of a callable"
            )
        user_logged_out.connect(_on_logout)
        self.get_response = get_response
        self.tenant_of: Callable[[HttpRequest], object] = import_string(path)
        self.is_async = iscoroutinefunction(get_response)
        if self.is_async:
            markcoroutinefunction(self)

    def __call__(self, request: HttpRequest) -> HttpResponseBase | Awaitable[HttpResponseBase]:
        if self.is_async:
            return self._answer(request)
        with _RequestTenant(request, self.tenant_of).current():
            return self.get_response(request)

    async def _answer(self, request: HttpRequest) -> HttpResponseBase:
        with (await sync_to_async(_RequestTenant)(request, self.tenant_of)).current():
            return await cast("Awaitable[HttpResponseBase]", self.get_response(request))


class _RequestTenant(RequestSource):
    """Returns the tenant of the user or credential that a request has at the time of the call."""

    def __init__(self, request: HttpRequest, tenant_of: Callable[[HttpRequest], object]) -> None:
        self._request, self._tenant_of = request, tenant_of
        self._outer: str | None = chosen_tenant()
        # Read here, because an event loop has other connections than its synchronous code.
        self._held_by_test = commit_callbacks.held_by_test()
        tenant_id = _valid(tenant_of(request)) or self._outer
        twin = _current.get(None)
        if (
            twin
            and twin._request is request
            and twin._tenant_of is tenant_of
            and twin._last[2] == self._outer
        ):
            self._outer = twin._outer  # the middleware is listed twice, and its own answer is no fallback
        self._first_attributes = {
            name: getattr(request, name) for name in ("user", "auth") if hasattr(request, name)
        }
        self._first_session = _session_key(request)
        self._auth_at_logout: Any = None
        self._first = (*self._credentials(), tenant_id)
        # One tuple, because the threads of a request may ask at the same time.
        self._last: tuple[Any, Any, str | None] = self._first

    @contextmanager
    def current(self) -> Iterator[None]:
        """Make the request's tenant current during the block."""
        callbacks = commit_callbacks.bound_to(self._after_request, self._held_by_test)
        with override(_current, self), tenant_from(self), callbacks:
            yield

    def note_logout(self) -> None:
        """Ask about a user who is signing out. Afterwards the function would see an anonymous visitor."""
        _, auth = self._credentials()
        try:
            self()
        except Exception as error:  # a refused user may sign out
            if has_broken_transaction(error):
                raise
            self._last = object(), auth, None
        self._auth_at_logout = auth

    def _after_request(self) -> AbstractContextManager[None]:
        # If the request has no tenant, that of the test applies.
        of_test = chosen_tenant()
        return tenant_from(self if of_test is None else lambda: self() or of_test)

    def __call__(self) -> str | None:
        (user, auth), (last_user, last_auth, tenant_id) = self._credentials(), self._last
        if user is last_user and auth is last_auth:
            return tenant_id
        ask = partial(self._ask_again, user, auth, last_auth, tenant_id)
        with tenant_from(tenant_id):  # for a lazy user whose lookup reads the current tenant
            try:
                return ask()
            except SynchronousOnlyOperation:  # it queries, and the caller is a coroutine
                return on_other_connections(ask)

    def _credentials(self) -> tuple[Any, Any]:
        user, auth = getattr(self._request, "user", None), getattr(self._request, "auth", None)
        return user, None if auth is user else auth

    def _ask_again(self, user: Any, auth: Any, last_auth: Any, earlier: str | None) -> str | None:
        request: Any = self._request
        # Django Ninja stores its user there, and leaves `request.user` to the session.
        if is_in_auth := _is_signed_in(auth):
            request = copy(request)
            request.user = auth
        is_signed_in, found = is_in_auth or _is_signed_in(user), None
        try:
            if is_signed_in or not (auth is None or auth is self._auth_at_logout):
                with tenant_from(self._outer):  # for a function that reads the current tenant
                    found = self._tenant_of(request)
                self.refusal = None
        except SynchronousOnlyOperation:
            raise
        except Exception as error:  # the project's function may refuse with any error
            if has_broken_transaction(error):
                raise
            # Neither answer is kept, because the next call may succeed.
            if self._keeps_first_answer(user, auth):
                self.refusal = None
                return self._first[2]
            self.refusal = error
            self._last = object(), auth, None  # so that signing out brings no earlier answer back
            if self._must_raise(error, user, auth):
                raise
            return None
        if (tenant_id := _valid(found)) is None:
            if not is_signed_in and (auth is None or auth is last_auth):
                tenant_id = earlier  # a view that signs its user out may still enqueue for that account
            else:
                tenant_id = self._first[2] if self._keeps_first_answer(user, auth) else self._outer
        self._last = user, auth, tenant_id
        return tenant_id

    def _must_raise(self, error: Exception, user: Any, auth: Any) -> bool:
        """Return whether an error refuses the user. After a sign-up, it may only mean "no account yet"."""
        first_user, _, first = self._first
        was_anothers = _is_signed_in(first_user) and not self._is_first_user(user, auth)
        has_tenant = (self._outer if was_anothers else first) is not None
        return has_tenant or (_is_refusal(error) and hasattr(self._request, "auth"))

    def _is_first_user(self, user: Any, auth: Any) -> bool:
        first_user, first_auth, _ = self._first
        # A new credential beside the session's user is Ninja's, and decides instead of that user.
        is_by_auth = user is first_user and auth is not None and auth is not first_auth
        return _is_signed_in(first_user) and first_user == (auth if is_by_auth else user)

    def _keeps_first_answer(self, user: Any, auth: Any) -> bool:
        """Return whether the function has accepted this same user, and fails only for the view's writes."""
        first = self._first[2]
        # After `login()`, a lazy first user would load the new one from the session.
        is_same_session = _session_key(self._request) == self._first_session
        if first is None or not (is_same_session and self._is_first_user(user, auth)):
            return False
        request: Any = copy(self._request)
        for name in ("user", "auth"):
            vars(request).pop(name, None)
        vars(request).update(self._first_attributes)
        try:
            with tenant_from(self._outer):
                return (_valid(self._tenant_of(request)) or self._outer) != first
        except SynchronousOnlyOperation:
            raise
        except Exception as error:  # it now fails for the first credentials too
            if has_broken_transaction(error):
                raise
            return True


def _on_logout(**_: object) -> None:
    if (request_tenant := _current.get(None)) is not None:
        request_tenant.note_logout()


def _is_refusal(error: Exception) -> bool:
    """Return whether Django or an API framework answers this error with a status of its own."""
    return isinstance(error, BadRequest | Http404 | PermissionDenied) or hasattr(error, "status_code")


def _session_key(request: HttpRequest) -> object:
    return getattr(getattr(request, "session", None), "session_key", None)


def _is_signed_in(user: object) -> bool:
    return bool(getattr(user, "is_authenticated", False))


def _valid(tenant_id: object) -> str | None:
    """Return `tenant_id` as text, or None. Raises `BadRequest` if it is invalid."""
    if tenant_id is None:
        return None
    try:
        text = tenant_text(tenant_id)
    except InvalidTenant as error:
        raise ConfigurationError(
            f"{SETTING}['TENANT_FROM_REQUEST'] returned no tenant id: {error}"
        ) from error
    try:
        return validate_tenant(text)
    except InvalidTenant as error:
        raise BadRequest(str(error)) from error
