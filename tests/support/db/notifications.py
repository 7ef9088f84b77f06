"""Hears the wake-ups of a domain."""

from psycopg import sql

from tenantfair.sql import statement
from tests.support.db.rows import Session, connect


class Ear:
    """A session that listens on the domain's channel."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.channel = session.execute(statement("wakeup_channel")).fetchone()[0]
        session.execute(sql.SQL("LISTEN {}").format(sql.Identifier(self.channel)))

    def heard(self) -> list[str]:
        """Return what has been sent: what comes before a notification that is sent last."""
        with connect() as last:
            last.execute("SELECT pg_notify(%s::text, 'last')", [self.channel])
        found: list[str] = []
        while "last" not in found:
            more = [notification.payload for notification in self.session.notifies(timeout=5, stop_after=1)]
            assert more, "the last notification never came"
            found += more
        return found[:-1]
