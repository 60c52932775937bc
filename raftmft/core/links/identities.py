"""Tells the visitors of a link apart, so that each has its own downloads and unfinished uploads.

From feature level 13, the node derives an identity from the visitor's cookie (features/share_links/proofs.py), and the
login carries it. Before that, a visitor is known only by its IP address and its mail address.

Anyone can present new cookies without end. An identity therefore separates honest visitors, and grants nothing that a
new visitor would not get. Whatever an identity can occupy is also limited for its IP address.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_4, Handlers, TypedHandlers
from raftmft.core.identity.access.permissions import Principal, session_of
from raftmft.core.identity.commands import VisitorLogin
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped
from raftmft.text.mail_addresses import MAX_ADDRESS_CHARS

MAX_IDENTITY_CHARS = 64
MAX_NAME_CHARS = 100
MAX_SESSIONS_OF_HOST = 256
"""Limits the sessions of one link from one IP address, in the whole cluster."""
MAX_UNFINISHED = {"visitor": 1000, "host": 2000, "source": 10_000}
"""Limits the unfinished resumable uploads through a link: of one visitor, of one IP address, and of all."""


class Visitor(NamedTuple):
    """Who has a session.

    `email` is proven by a code or a recipient's token, and `name` is not proven. Both may be "".
    """

    identity: str
    link: int
    email: str
    name: str

    @property
    def label(self) -> str:
        """The name and the address, as far as they are known."""
        return f"{self.name} ({self.email})" if self.name and self.email else self.name or self.email


class Identities:
    """Remembers which visitor each session and each resumable upload belongs to."""

    def __init__(self, context: Context) -> None:
        self._state = context.state
        self._settings = context.settings

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handler of VisitorLogin."""
        self._inner = inner
        return {VisitorLogin: self._log_in}

    @property
    def is_on(self) -> bool:
        """Whether the cluster is at feature level 13 or above."""
        return self._settings.level >= RELEASE_0_4

    def visitor_of(self, session: int) -> Visitor | None:
        """Returns the visitor of a live or recently ended session, or None if it did not begin with VisitorLogin."""
        if not (self._state.cache.may_have_rows["visitor_sessions"] and self.is_on):
            return None
        row = self._state.db.execute(
            "SELECT visitor, link, email, name FROM visitor_sessions WHERE session = ?", (session,)
        ).fetchone()
        return Visitor(*row) if row else None

    def of_session(self, session: int) -> str:
        """Returns the identity of `visitor_of`, or ""."""
        return visitor.identity if (visitor := self.visitor_of(session)) else ""

    def sessions_of(self, source: str, email: str) -> list[int]:
        """Returns the live sessions of a link's visitors who have this address."""
        return [
            session
            for (session,) in self._state.db.execute(
                "SELECT id FROM sessions CROSS JOIN visitor_sessions ON session = id "
                "WHERE source = +? AND source != '' AND email = ? ORDER BY id",
                (source, email),
            )
        ]

    def drop_uploads(self, source: str, email: str) -> int:
        """Deletes the resumable uploads of a link's visitors who have this address, and returns their number."""
        return self._state.db.execute(
            "DELETE FROM resumable WHERE id IN (SELECT id FROM visitor_uploads WHERE source = ? AND email = ?)",
            (source, email),
        ).rowcount

    def add_upload(self, who: Principal, source: str, idle_since_ms: int) -> int:
        """See `VisitorPolicy.add_resumable`."""
        db = self._state.db
        replaced = 0
        visitor = self.visitor_of(who.session) or Visitor("", 0, "", "")
        own = {"source": source, "host": str(parse_host(who.address)), "visitor": visitor.identity}
        if any(
            db.execute(
                f"SELECT 1 FROM visitor_uploads WHERE source = ? AND {column} = ? LIMIT 1 OFFSET ?",
                (source, own[column], most - 1),
            ).fetchone()
            for column, most in MAX_UNFINISHED.items()
        ):
            idle = db.execute(
                "SELECT id FROM visitor_uploads CROSS JOIN resumable USING (id) WHERE source = ? AND "
                "visitor = ? AND touched_ms <= ? ORDER BY touched_ms, id LIMIT 1",
                (source, own["visitor"], idle_since_ms),
            ).fetchone()
            if idle is None:
                raise Refuse(
                    Code.LIMIT,
                    "too many uploads through this link are unfinished; finish or cancel some "
                    "first, or ask its sender for a new link",
                )
            replaced = idle[0]
        db.execute("INSERT INTO visitor_uploads VALUES (?,?,?,?,?)", (self._state.index, *own.values(), visitor.email))
        return replaced

    def _log_in(self, command: VisitorLogin) -> dict[str, Any]:
        db = self._state.db
        value = self._inner[VisitorLogin](command)
        who = session_of(self._state, value["session"])
        if not who.is_visitor or not 0 < len(command.visitor) <= MAX_IDENTITY_CHARS:
            raise Refuse(Code.INVALID, "the login does not name a link and its visitor")
        if db.execute(
            "SELECT 1 FROM sessions WHERE source = +? AND source != '' AND rtrim(address, '0123456789') = ? "
            "LIMIT 1 OFFSET ?",
            (command.source, who.address.rstrip("0123456789"), MAX_SESSIONS_OF_HOST),
        ).fetchone():
            raise Refuse(Code.LIMIT, "this link has too many visitors from one address; try again in a minute")
        db.execute(
            "INSERT INTO visitor_sessions VALUES (?,?,?,?,?)",
            (
                who.session,
                command.visitor,
                int(command.source.partition(":")[2]),
                clipped(command.email, MAX_ADDRESS_CHARS),
                clipped(command.name, MAX_NAME_CHARS),
            ),
        )
        return value
