"""`manage.py tenantfair_certify`: record claims and compare each wait with the bound."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from contextlib import closing
from hashlib import blake2b
from typing import Any, Final

from django.core.management.base import CommandError, CommandParser

from tenantfair import certify
from tenantfair.certify import Certificate, Limits, RecordingFailed, RecordingLeft, Violation, Window
from tenantfair.core.display import TENANTLESS_LABEL, scope_label
from tenantfair.management.base import (
    EXIT_USAGE,
    DomainCommand,
    add_common_arguments,
    add_limit_argument,
    aliases_of,
    checked_alias,
    exit_codes,
    row_limit,
)
from tenantfair.management.output import as_json, as_table
from tenantfair.management.values import duration, integer
from tenantfair.utils.quantities import HOUR
from tenantfair.worker.system.signals import StopRequests

# For a recording that proves nothing, which must not look like a passed certificate.
EXIT_NOTHING: Final = EXIT_USAGE
_HEADER: Final = ("TENANT", "WINDOWS", "GRANTS", "OUTCOMES", "CALLS", "RATIO", "A", "H", "S", "L")

seconds: Final = duration(0.1, HOUR)
count: Final = integer(1, 999_999_999)


class Command(DomainCommand):
    help = (
        "Record what the running workers claim for a while, hold every wait against the bound, and remove"
        " the recording. Needs the role that owns the tables. Exit codes: 0 nothing is above the bound and"
        " something was proven, 1 a rule was broken, 2 nothing could be proven, or wrong usage, 78 for"
        " settings, rights or a schema that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        defaults = Limits()
        parser.add_argument(
            "--seconds",
            type=seconds,
            default=defaults.seconds,
            metavar="DURATION",
            help=f"how long to record, 0.1s..1h (default: {defaults.seconds:g}s); a signal ends it earlier",
        )
        parser.add_argument(
            "--calls",
            type=count,
            default=defaults.calls,
            metavar="N",
            help=f"end after so many claims (default: {defaults.calls})",
        )
        parser.add_argument(
            "--rows",
            type=count,
            default=defaults.rows,
            metavar="N",
            help=f"end after so many recorded rows (default: {defaults.rows})",
        )
        parser.add_argument(
            "--failures",
            type=row_limit,
            default=0,
            metavar="L",
            help="how often a tenant may be missed in one wait because code of yours locks its"
            " rows (default: 0)",
        )
        add_limit_argument(parser, 10, "show at most so many tenants")
        parser.add_argument(
            "--anonymous", action="store_true", help="show numbers, new ones each time, instead of tenants"
        )
        parser.add_argument(
            "--clean", action="store_true", help="only remove a recording that was left behind, or end one"
        )
        add_common_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        with exit_codes():
            if len(chosen := aliases_of(options["database"])) > 1:
                # A certificate for one database must not be taken for one of them all.
                message = f"a recording covers one database; choose it with --database: {', '.join(chosen)}"
                raise CommandError(message, returncode=EXIT_USAGE)
            alias = checked_alias(options["database"])
            try:
                if options["clean"]:
                    left = certify.clean(alias)
                    self.stdout.write("the recording was removed" if left else "nothing to remove")
                    return
                certificate = _record(alias, options)
            except (RecordingFailed, RecordingLeft) as error:
                raise CommandError(str(error), returncode=EXIT_NOTHING) from error
        named = _json_label if options["format"] == "json" else scope_label
        label = _anonymous() if options["anonymous"] else named
        if options["format"] == "json":
            self.stdout.write(as_json(_document(certificate, label, options["limit"])))
        else:
            self.stdout.write("\n".join(_lines(certificate, label, options["limit"])))
        if certificate.violations:
            raise CommandError(_summary(certificate), returncode=1)
        if not certificate.holds:
            raise CommandError(_summary(certificate), returncode=EXIT_NOTHING)


def _record(alias: str, options: dict[str, Any]) -> Certificate:
    limits = Limits(seconds=options["seconds"], calls=options["calls"], rows=options["rows"])
    with closing(StopRequests()) as stop, stop:
        return certify.certify(alias, limits=limits, failures=options["failures"], stop=stop)


def _json_label(scope_key: str) -> str:
    """Return the tenant id itself, unless it would be taken for the tenantless scope."""
    return scope_label(scope_key) if scope_key in ("", TENANTLESS_LABEL) else scope_key


def _anonymous() -> Callable[[str], str]:
    key = secrets.token_bytes(32)
    return lambda scope: blake2b(scope.encode(), key=key, digest_size=6).hexdigest()


def _summary(certificate: Certificate) -> str:
    if certificate.violations:
        return f"NOT certified: {len(certificate.violations)} times a rule was broken"
    if not certificate.holds:
        return "nothing to certify: no judged wait of a tenant with competitors"
    shares = ", ".join(f"{what} {share:.2f}" for what, share in certificate.ratios.items())
    return (
        f"certified: {certificate.judged} of {certificate.waits} waits judged, of the bound at most {shares}"
    )


def _lines(certificate: Certificate, label: Callable[[str], str], limit: int) -> Iterator[str]:
    yield (
        f"recorded {certificate.calls} claims in {certificate.seconds:.1f} s ({certificate.rows} rows,"
        f" ended by {certificate.ended_by})"
    )
    worst = certificate.worst()
    if worst:
        yield as_table(_HEADER, [_cells(window, number, label) for window, number in worst[:limit]])
    if len(worst) > limit:
        yield f"and {len(worst) - limit} more tenants, each further from its bound"
    alone = len(certificate.windows) - len(certificate.contended)
    if alone:
        yield f"judged and not shown: {alone} waits of a tenant alone on the walk"
    for reason, number in sorted(certificate.ineligible.items(), key=lambda item: -item[1]):
        yield f"not judged: {number}, {reason}"
    for scope, peak in _peaks(certificate, limit):
        yield f"most admitted at a time: {peak.admitted} of {peak.cap}, {label(scope)}"
    for violation in certificate.violations[:limit]:
        yield f"BROKEN: {_describe(violation, label)}"
    if len(certificate.violations) > limit:
        yield f"and {len(certificate.violations) - limit} more"
    yield _summary(certificate)


def _peaks(certificate: Certificate, limit: int) -> list[tuple[str, Any]]:
    """Return the scope that came nearest to its cap, or went furthest above it."""
    return sorted(certificate.peaks.items(), key=lambda item: item[1].cap - item[1].admitted)[: min(1, limit)]


def _cells(window: Window, number: int, label: Callable[[str], str]) -> list[object]:
    shares = (f"{seen}/{limit}" for seen, limit in zip(window.seen, window.limit, strict=True))
    sizes = (window.cohort, window.ring, window.budget, window.failures)
    return [label(window.scope), number, *shares, f"{window.ratio:.2f}", *sizes]


def _describe(violation: Violation, label: Callable[[str], str]) -> str:
    where = "" if violation.call is None else f", claim {violation.call}"
    whose = "" if violation.scope is None else f", {label(violation.scope)}"
    return f"{violation.rule}: {violation.detail}{whose}{where}"


def _document(certificate: Certificate, label: Callable[[str], str], limit: int) -> dict[str, Any]:
    return {
        "database": certificate.database,
        "started_at": certificate.started_at,
        "seconds": round(certificate.seconds, 3),
        "ended_by": certificate.ended_by,
        "calls": certificate.calls,
        "rows": certificate.rows,
        "failures": certificate.failures,
        "claim_function": certificate.claim_function,
        "certified": certificate.holds,
        "ratio": round(certificate.ratio, 4),
        "ratios": {what: round(share, 4) for what, share in certificate.ratios.items()},
        "waits": certificate.waits,
        "judged": certificate.judged,
        "windows": {
            "eligible": len(certificate.windows),
            "with_competitors": len(certificate.contended),
            "ineligible": {reason.name.lower(): number for reason, number in certificate.ineligible.items()},
        },
        "scopes": [
            {
                "scope": label(window.scope),
                "windows": number,
                "ratio": round(window.ratio, 4),
                "seen": window.seen._asdict(),
                "bound": window.limit._asdict(),
                "A": window.cohort,
                "H": window.ring,
                "S": window.budget,
                "L": window.failures,
            }
            for window, number in certificate.worst()[:limit]
        ],
        "peaks": [
            {"scope": label(scope), "admitted": peak.admitted, "cap": peak.cap}
            for scope, peak in _peaks(certificate, limit)
        ],
        "violations": [
            {
                "rule": violation.rule.name.lower(),
                "meaning": violation.rule.value,
                "scope": None if violation.scope is None else label(violation.scope),
                "call": violation.call,
                "detail": violation.detail,
            }
            for violation in certificate.violations[:limit]
        ],
        "violation_count": len(certificate.violations),
    }
