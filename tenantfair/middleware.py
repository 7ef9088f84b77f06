"""Makes the tenant of a request current while its view runs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext
from typing import cast

from asgiref.sync import iscoroutinefunction, markcoroutinefunction, sync_to_async
from django.core.exceptions import BadRequest
from django.http import HttpRequest
from django.http.response import HttpResponseBase
from django.utils.module_loading import import_string

from tenantfair.conf import SETTING, get_settings
from tenantfair.exceptions import ConfigurationError, InvalidTenant
from tenantfair.tenants import tenant, tenant_text, validate_tenant

__all__ = ["TenantMiddleware"]

Handler = Callable[[HttpRequest], HttpResponseBase] | Callable[[HttpRequest], Awaitable[HttpResponseBase]]


class TenantMiddleware:
    """Makes a tenant current for what a request enqueues.

    `TENANTFAIR["TENANT_FROM_REQUEST"]` is the dotted path of a synchronous callable that is given the request
    and returns a tenant id, or None for a request that has no tenant. Text that cannot name a tenant ends the
    request with 400; a value of another type than string, integer or UUID is a `ConfigurationError`.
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
        with _current(self.tenant_of(request)):
            return self.get_response(request)

    async def _answer(self, request: HttpRequest) -> HttpResponseBase:
        tenant_id = await sync_to_async(self.tenant_of, thread_sensitive=True)(request)
        with _current(tenant_id):
            return await cast("Awaitable[HttpResponseBase]", self.get_response(request))


def _current(tenant_id: object) -> AbstractContextManager[None]:
    """Return a context manager that makes `tenant_id` current. Raises `BadRequest` if it is invalid."""
    if tenant_id is None:
        return nullcontext()
    try:
        text = tenant_text(tenant_id)
    except InvalidTenant as error:
        raise ConfigurationError(
            f"{SETTING}['TENANT_FROM_REQUEST'] returned no tenant id: {error}"
        ) from error
    try:
        return tenant(validate_tenant(text))
    except InvalidTenant as error:
        raise BadRequest(str(error)) from error
