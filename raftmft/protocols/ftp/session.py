"""What the commands of one control connection share."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Protocol

from raftmft.files.session import FileSession
from raftmft.files.user_session import UserSession
from raftmft.protocols.ftp import name_encoding
from raftmft.protocols.ftp.contexts import SessionTls
from raftmft.protocols.ftp.control import Control
from raftmft.protocols.ftp.listing_formats import FACTS
from raftmft.protocols.ftp.relayed_ports import RelayedPorts
from raftmft.protocols.ftp.replies import CommandFailed, FtpReply
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import AcceptedClient, Authenticator, Host
from raftmft.protocols.tls import TlsStream


class DataPort(Protocol):
    """Provides the connection for the next transfer (data_connection.py)."""

    async def take(self, *, is_upload: bool) -> TlsStream:
        """Returns the connection, which the caller then owns. Raises CommandFailed."""

    def close(self) -> None:
        """Releases the port, and closes a connection that `take` has not returned."""


@dataclass(eq=False)
class FtpSession:
    """The state of a control connection. `user` and `files` exist once the client has logged in."""

    host: Host
    authenticator: Authenticator
    settings: FtpSettings
    tls: SessionTls
    control: Control
    client: AcceptedClient
    entry: RelayedPorts | None = None
    """Makes the data connections if the session is relayed."""

    user_name: bytes | None = None
    passwords: int = 0
    user: UserSession | None = None
    files: FileSession = field(init=False)
    """For commands on names. Each transfer has a FileSession of its own."""

    directory: bytes = b"/"
    tilde_is_home: bool = False
    """Whether "~" means the home in the current command. It does unless the current directory has that name in it."""
    has_raw_names: bool | None = None
    """Whether the client uses another encoding than UTF-8, or None if that is not known yet."""
    is_ascii: bool = False
    """RFC 959 makes ASCII the default. Here, a client that never sends TYPE gets its bytes unchanged."""
    has_sent_type: bool = False
    protects_data: bool = False
    has_logged_plain_data: bool = False
    facts: tuple[str, ...] = FACTS
    hash_name: str = "SHA-256"

    data_port: DataPort | None = None
    has_reused: bool = False
    """Whether a data connection has resumed the TLS session of this login since the last waiver (session_reuse.py)."""
    reuse_waivers: set[str] = field(default_factory=set)
    """The reasons for which data connections were accepted without that session."""
    is_epsv_only: bool = False
    restart_offset: int = 0
    follows_rest: bool = False
    """Whether the previous command was REST."""
    announced_bytes: int | None = None
    """The size that ALLO has given for the next upload."""
    stored_names: list[bytes] = field(default_factory=list)
    """The names of the latest uploads, without their directories (repeats.py)."""
    rename_source: bytes | None = None

    interrupt: Callable[[], None] | None = None
    """Interrupts the transfer that is in progress."""
    closing: dict[TlsStream, asyncio.Task[None]] = field(default_factory=dict)
    """The data connections that are still open after their transfer's last reply, oldest first."""

    def path(self, argument: bytes) -> bytes:
        """Returns the absolute path for the argument of a command. Raises CommandFailed if it is empty."""
        if not argument:
            raise CommandFailed(501, "This command needs a name")
        self.control.note_work()
        if self.tilde_is_home and argument.partition(b"/")[0] == b"~":
            return self.files.user.start_directory + argument[1:] or b"/"
        return argument if argument.startswith(b"/") else self.directory.rstrip(b"/") + b"/" + argument

    def shown(self, line: bytes) -> bytes:
        """Returns a line that may contain names in a form that the client can decode."""
        return name_encoding.to_client(line, is_raw=bool(self.has_raw_names))

    def set_data_port(self, port: DataPort | None) -> None:
        """Replaces the port for the next transfer."""
        if self.data_port is not None:
            self.data_port.close()
        self.data_port = port


Handler = Callable[[FtpSession, bytes], Awaitable[FtpReply | None]]
"""Executes a command and returns its last reply, or None if it has sent that.

It raises CommandFailed or one of FILE_ERRORS, which become the reply, or ConnectionLost for the control connection.
"""
