"""Makes the tenant of a request current while its view runs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from copy import copy
from functools import partial
from typing import Any, cast

from asgiref.sync import iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.core.exceptions import BadRequest, SynchronousOnlyOperation
from django.http import HttpRequest
from django.http.response import HttpResponseBase
from django.utils.module_loading import import_string

from tenantfair.conf import SETTING, get_settings
from tenantfair.exceptions import ConfigurationError, InvalidTenant
from tenantfair.execution.sessions.other_connections import on_other_connections
from tenantfair.tenants import chosen_tenant, tenant_from, tenant_text, validate_tenant

__all__ = ["TenantMiddleware"]

Handler = Callable[[HttpRequest], HttpResponseBase] | Callable[[HttpRequest], Awaitable[HttpResponseBase]]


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
        self.get_response = get_response
        self.tenant_of: Callable[[HttpRequest], object] = import_string(path)
        self.is_async = iscoroutinefunction(get_response)
        if self.is_async:
            markcoroutinefunction(self)

    def __call__(self, request: HttpRequest) -> HttpResponseBase | Awaitable[HttpResponseBase]:
        if self.is_async:
            return self._answer(request)
        with tenant_from(_RequestTenant(request, self.tenant_of)):
            return self.get_response(request)

    async def _answer(self, request: HttpRequest) -> HttpResponseBase:
        with tenant_from(await sync_to_async(_RequestTenant)(request, self.tenant_of)):
            return await cast("Awaitable[HttpResponseBase]", self.get_response(request))


class _RequestTenant:
    """Returns the tenant of the user or credential that a request has at the time of the call."""

    def __init__(self, request: HttpRequest, tenant_of: Callable[[HttpRequest], object]) -> None:
        self._request, self._tenant_of = request, tenant_of
        self._outer = chosen_tenant()
        tenant_id = _valid(tenant_of(request)) or self._outer
        # One tuple, because the threads of a request may ask at the same time.
        self._last = (*self._credentials(), tenant_id)

    def __call__(self) -> str | None:
        (user, auth), (last_user, last_auth, tenant_id) = self._credentials(), self._last
        if user is not last_user or auth is not last_auth:
            ask = partial(self._ask_again, user, auth, tenant_id)
            with tenant_from(self._outer):  # for a function that reads the current tenant
                try:
                    tenant_id = ask()
                except SynchronousOnlyOperation:  # it queries, and the caller is a coroutine
                    tenant_id = on_other_connections(ask)
            self._last = user, auth, tenant_id
        return tenant_id

    def _credentials(self) -> tuple[Any, Any]:
        user, auth = getattr(self._request, "user", None), getattr(self._request, "auth", None)
        return user, None if auth is user else auth

    def _ask_again(self, user: Any, auth: Any, earlier: str | None) -> str | None:
        request: Any = self._request
        if _is_signed_in(auth):
            # Django Ninja stores its user there, and leaves `request.user` to the session.
            request = copy(request)
            request.user = user = auth
        if _is_signed_in(user):
            return _valid(self._tenant_of(request)) or self._outer
        # A view that signs its user out may still enqueue for that account.
        return earlier if auth is None else _valid(self._tenant_of(request)) or earlier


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
