"""Makes the URL `tenantfair://` known. It imports no model, so it works before any app is ready."""

from celery.app.backends import BACKEND_ALIASES
from kombu.transport import TRANSPORT_ALIASES


def register() -> None:
    BACKEND_ALIASES["tenantfair"] = f"{__package__}.backend:Backend"
    TRANSPORT_ALIASES["tenantfair"] = f"{__package__}.transport:Transport"
