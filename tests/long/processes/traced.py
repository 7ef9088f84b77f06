"""Settings of a project that writes its spans to the ledger, and whose code is in the stage's folder."""

import os
import sys

from opentelemetry import trace
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider

from tests.long.processes import ledger
from tests.long.processes.settings import *  # noqa: F403


class Recorder(SpanProcessor):
    def on_end(self, span):
        parent, run_id = span.parent and span.parent.span_id, span.attributes.get("messaging.message.id")
        ledger.append(
            {"event": "span", "name": span.name, "id": span.context.span_id, "parent": parent, "run": run_id}
        )


trace.set_tracer_provider(provider := TracerProvider())
provider.add_span_processor(Recorder())

sys.path.append(os.path.dirname(os.environ[ledger.VARIABLE]))
import shop_models  # noqa: E402, F401
