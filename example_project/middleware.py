"""A strict content security policy, on every version of Django."""

from collections.abc import Callable

from django.http import HttpRequest, HttpResponse

View = Callable[[HttpRequest], HttpResponse]


def content_security_policy(get_response: View) -> View:
    """Forbid inline styles, inline scripts and other origins. Django's debug pages are exempt."""

    def middleware(request: HttpRequest) -> HttpResponse:
        response = get_response(request)
        if response.status_code not in {404, 500}:
            response.headers["Content-Security-Policy"] = "default-src 'self'"
        return response

    return middleware
