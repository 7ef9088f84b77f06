"""The verdict on the demo and the replay, which comes from `manage.py tenantfair_certify`."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from example_project.demo.engines import Site

# The smallest share of the waits that must be judged.
JUDGED = 0.95
# The largest limits that the command takes: a signal ends the recording.
_COMMAND = ("tenantfair_certify", "--format=json", "--seconds=1h", "--calls=999999999", "--rows=999999999")


@dataclass
class Verdicts:
    """The certificates of several recordings, as the command's JSON documents."""

    documents: list[dict[str, Any]] = field(default_factory=list)

    @contextmanager
    def recording(self, service: Site) -> Iterator[None]:
        """Record the site's claims during the block and add the certificate. FIFO has no rules to certify."""
        if service.engine.share is None:
            yield
            return
        service.wait_until("policy_synchronized")
        with service.running(*_COMMAND) as command:
            service.wait_until("recording_started")
            yield
            command.ask_to_stop()
            self.documents.append(json.loads(command.output()))

    @property
    def judged(self) -> int:
        return sum(document["judged"] for document in self.documents)

    @property
    def waits(self) -> int:
        return sum(document["waits"] for document in self.documents)

    @property
    def violations(self) -> int:
        return sum(document["violation_count"] for document in self.documents)

    def summary(self) -> str:
        """Return what was judged and what was found."""
        found = (
            f"Violations: {self.violations:,}."
            if self.violations
            else "No cap was exceeded, and no tenant was passed over more often than the bound allows."
        )
        judged = f"{self.judged:,} of the {self.waits:,} times that a tenant waited for its turn"
        return f"tenantfair_certify checked {judged}.\n{found}"

    def failures(self, *, at_least: int = 0) -> list[str]:
        """Return the broken rules, and a line if too few waits were judged."""
        found = [
            f"{violation['meaning']}: {violation['detail']}"
            + (f" ({violation['scope']})" if violation["scope"] else "")
            for document in self.documents
            for violation in document["violations"]
        ]
        if self.judged < at_least:
            found.append(f"fewer than {at_least:,} waits were judged")
        if self.judged < JUDGED * self.waits:
            found.append(f"less than {JUDGED:.0%} of the waits were judged")
        return found
