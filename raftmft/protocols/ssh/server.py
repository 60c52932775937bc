"""SSH in front of the SFTP engine: asyncssh, with our own authentication, sessions and limits.

A login is committed by the node before USERAUTH_SUCCESS leaves: a password in `validate_password`, a public key (whose
proof was checked by then, proofs.py) in `send_userauth_success`, which is overridden for that and asserted to exist. No
success is sent without a committed login, whatever path led there. A login whose connection went away meanwhile is
ended again. Nothing is offered but the "sftp" subsystem and the command `scp`.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import logging
import time
from collections.abc import Awaitable, Sequence
from typing import cast

import asyncssh

from raftmft.core.identity.credentials.password_policy import MUST_CHANGE
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files.errors import Refused
from raftmft.files.user_session import UserSession
from raftmft.logs.lines import fields
from raftmft.protocols.host import Authenticator, Client, Host
from raftmft.protocols.ssh import channel, encryption, hardening, negotiation, quirks
from raftmft.protocols.ssh.channel import WINDOW_BYTES, WindowedChannel
from raftmft.protocols.ssh.keyboard_interactive import Challenge, KeyboardInteractive
from raftmft.protocols.ssh.negotiation import NegotiatingConnection
from raftmft.protocols.ssh.options import MAX_PKTSIZE, ServerOptions
from raftmft.protocols.ssh.public_keys import KeyVerifier
from raftmft.protocols.ssh.scp.command_line import Command
from raftmft.protocols.ssh.scp.transfer import Scp
from raftmft.protocols.ssh.sftp.engine import Engine
from raftmft.protocols.ssh.sftp.operations import Operations
from raftmft.protocols.ssh.subsystem import Serving, SftpChannel
from raftmft.text.wording import reworded
from raftmft.wire.worker.logins import Proof, Verdict

log = logging.getLogger(__name__)

IDLE_S = 5.0
"""A draining worker ends sessions without an open file that were silent this long: longer than an answer takes."""
MAX_CHANNELS = 10
"""As sshd's MaxSessions."""
MAX_PASSWORDS = 6
MAX_OFFERS = 24
"""Attempts of any kind on one connection: agents offer many keys."""
UNSENT_HIGH_BYTES, UNSENT_LOW_BYTES = 4 << 20, 1 << 20


def assert_patched_names() -> None:
    """AssertionError unless asyncssh still has every name that is overridden or read here.

    Lines are looked for in whole modules: to give the source of a class, `inspect` parses its module, which takes as
    long as all the rest of a worker's start.
    """
    channel.assert_patched_names()
    hardening.assert_patched_names()
    quirks.assert_patched_names()
    encryption.assert_patched_names()
    negotiation.assert_patched_names()
    connection = asyncssh.SSHServerConnection
    for name in ("send_userauth_success", "validate_public_key"):
        assert inspect.iscoroutinefunction(getattr(connection, name, None)), f"asyncssh has no async {name}"
    for name in ("send_userauth_failure", "_send_deferred_packets", "_send_kexinit", "pause_writing",
                 "resume_writing", "connection_made", "get_owner", "disconnect", "_cancel_login_timer",
                 "_login_timer_callback", "create_server_channel", "_update_recv_pktlen"):
        assert callable(getattr(connection, name, None)), f"asyncssh has no {name}"
    names = set(inspect.getsource(asyncssh.connection.SSHConnection.__init__).split())
    assert {"self._kex_complete", "self._auth:", "self._transport:", "self._login_timer:",
            "self._session_id"} <= names, "asyncssh renamed its state"


class Connection(NegotiatingConnection):
    """One SSH connection. `is_clear` is set while it can send: no key exchange runs and the peer takes what is sent."""

    def __init__(self, loop: asyncio.AbstractEventLoop, options: ServerOptions, client: Client) -> None:
        self.client, self.address = client, client.address
        self.is_clear = asyncio.Event()
        self._is_full = False
        super().__init__(loop, options)
        # Each connection has what is left of its own time; asyncssh's timer covers all until the login is done.
        self._cancel_login_timer()
        self._login_timer = loop.call_later(client.limit_s, self._login_timer_callback)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """A peer that does not read is not read either: what waits for it is bounded."""
        cast(asyncio.WriteTransport, transport).set_write_buffer_limits(UNSENT_HIGH_BYTES, UNSENT_LOW_BYTES)
        super().connection_made(transport)

    def create_server_channel(self, encoding: str | None = None, errors: str = "strict", window: int = WINDOW_BYTES,
                              max_pktsize: int = MAX_PKTSIZE) -> WindowedChannel:
        """As asyncssh, for bytes and without a terminal, and the window is kept."""
        self._update_recv_pktlen(max_pktsize)
        return WindowedChannel.of(self, self._loop, errors, window, max_pktsize, self.budget)

    def pause_writing(self) -> None:
        """The peer does not take what is sent."""
        self._is_full = True
        self.is_clear.clear()
        self.hold("full")

    def resume_writing(self) -> None:
        """It takes it again."""
        self._is_full = False
        if self._kex_complete:
            self.is_clear.set()
        self.release("full")

    def _send_kexinit(self) -> None:
        self.is_clear.clear()  # what is sent during a key exchange is kept by asyncssh without a bound
        super()._send_kexinit()

    def _send_deferred_packets(self) -> None:
        super()._send_deferred_packets()
        if self._kex_complete and not self._is_full:
            self.is_clear.set()

    async def validate_public_key(self, username: str, key_data: bytes, msg: bytes, signature: bytes) -> bool:
        """In place of asyncssh's: keys and certificates are judged by proofs.py."""
        owner = self.get_owner()
        signed = asyncssh.packet.String(self._session_id) + msg if msg else b""
        return isinstance(owner, Server) and await owner.check_key(username, key_data, signed, signature)

    def send_userauth_failure(self, partial_success: bool) -> None:
        """As asyncssh, up to a number of attempts."""
        owner = self.get_owner()
        if isinstance(owner, Server) and owner.is_out_of_attempts():
            self.disconnect(asyncssh.DISC_NO_MORE_AUTH_METHODS_AVAILABLE, "Too many authentication failures")
            return
        super().send_userauth_failure(partial_success)

    async def send_userauth_success(self) -> None:
        """Success is sent once the login is committed, and only to the attempt that is still the present one."""
        owner, attempt = self.get_owner(), self._auth
        if not isinstance(owner, Server) or not await owner.commit_login():
            if self._transport is not None and self._auth is attempt:
                self.send_userauth_failure(isinstance(owner, Server) and owner.dialogue.has_key)
            return
        if self._transport is not None and self._auth is attempt:
            await super().send_userauth_success()


class Server(asyncssh.SSHServer):
    """Who is at the other end of one connection, and what they may."""

    def __init__(self, host: Host, authenticator: Authenticator) -> None:
        self._host, self._authenticator = host, authenticator
        self._connection: Connection | None = None
        self.proofs: KeyVerifier  # from connection_made on
        self._passwords = self._attempts = self._channels = 0
        self._engines: set[Serving] = set()
        self._came_s = time.monotonic()
        self.session: UserSession | None = None
        self.begin_auth("")

    # --- asyncssh.SSHServer ----------------------------------------------------------------------
    def connection_made(self, conn: asyncssh.SSHServerConnection) -> None:
        """The connection begins."""
        assert isinstance(conn, Connection)
        self._connection = conn
        self.proofs = KeyVerifier(self._authenticator, conn.client, conn.signature_algorithms)
        conn.budget = self._host.memory
        self._host.connected(self)

    def connection_lost(self, exc: Exception | None) -> None:
        """The connection is over: refusals are told, the session ends."""
        if self._connection is not None:
            self._connection.is_clear.set()
            if self.session is None:
                self._host.ended_without_login(self.client)
                if self.proofs.refused is not None:
                    self._authenticator.report_refusal(self.client, *self.proofs.refused)
        self._host.disconnected(self, [engine.task for engine in self._engines])

    def begin_auth(self, username: str) -> bool:
        """Everyone must prove who they are, and begins anew under another name."""
        self.dialogue = KeyboardInteractive(functools.partial(self._check_password, username),
                                            functools.partial(self._log_in, username))
        return True

    def password_auth_supported(self) -> bool:
        """Passwords are taken, until a key was proven and only a one-time code is missing."""
        return not self.dialogue.has_key

    def public_key_auth_supported(self) -> bool:
        """So are keys."""
        return not self.dialogue.has_key

    def kbdint_auth_supported(self) -> bool:
        """Questions are asked."""
        return True

    def get_kbdint_challenge(self, username: str, lang: str, submethods: str) -> Challenge | bool:
        """The first question."""
        return self._may_try() and self.dialogue.begin()

    async def validate_kbdint_response(self, username: str, responses: Sequence[str]) -> Challenge | bool:
        """The next one, or whether the login is committed."""
        return self.session is None and await self.dialogue.answered(list(responses))

    async def validate_password(self, username: str, password: str) -> bool:
        """True once the login is committed. Any trouble is the same refusal to the client."""
        return self._may_try() and await self._begin_session(
            username, self._authenticator.log_in_by_password(self.client, username, password))

    async def change_password(self, username: str, old_password: str, new_password: str) -> bool:
        """The same, with the new password that was asked for."""
        return self._may_try() and await self._begin_session(
            username, self._authenticator.log_in_by_password(self.client, username, old_password, new_password))

    def session_requested(self) -> SftpChannel | bool:
        """A channel, up to MAX_CHANNELS at once."""
        if self.session is None or self._channels >= MAX_CHANNELS:
            return False
        self._channels += 1
        return SftpChannel(self.channel_opened, self.channel_closed)

    @property
    def client(self) -> Client:
        """Who is at the other end, as far as the door knows."""
        assert self._connection is not None
        return self._connection.client

    # --- for the connection and its channels -----------------------------------------------------
    def is_out_of_attempts(self) -> bool:
        """Counts a failed attempt."""
        self._attempts += 1
        return self._passwords >= MAX_PASSWORDS or self._attempts > MAX_OFFERS

    async def check_key(self, user: str, key: bytes, signed: bytes, signature: bytes) -> bool:
        """See Proofs.check."""
        try:
            return await self.proofs.check(user, key, signed, signature)
        except RaftmftError as trouble:
            self._not_judged(user, trouble)
            return False

    async def commit_login(self) -> bool:
        """True if a login is committed: by the password check before, or now for a proven key. Not for one that needs a
        one-time code beside it.
        """
        if self.session is None and (proven := self.proofs.take()) is not None:
            proof = Proof("publickey", proven.credential, proven.key)
            if proven.needs_code:
                self.dialogue.key_proven(proof)
                return False
            return await self._log_in(proven.user, proof)
        return self.session is not None

    def channel_opened(self, channel: asyncssh.SSHServerChannel[bytes], command: Command | None) -> Serving:
        """A channel begins: for SFTP, or for an scp command."""
        assert self.session is not None and self._connection is not None
        files, is_clear = self._host.file_session(self.session), self._connection.is_clear
        engine: Serving
        if command is None:
            engine = Engine(channel, Operations(files, sends_link_first=self._connection.sends_link_first), is_clear)
        else:
            engine = Scp(channel, is_clear, command, files)
        self._engines.add(engine)
        engine.task.add_done_callback(lambda _: self._engines.discard(engine))
        return engine

    def channel_closed(self) -> None:
        """A channel is gone."""
        self._channels -= 1

    def is_busy(self) -> bool:
        """Whether it has a file open, or came, logged in or spoke within IDLE_S: a batch between two of its files."""
        since = time.monotonic() - IDLE_S
        return self._came_s > since or (self.session is not None and (
            self.session.handle_count > 0 or any(engine.heard_s > since for engine in self._engines)))

    def disconnect(self, reason: str) -> None:
        """Ends the connection; `connection_lost` follows."""
        if self._connection is not None:
            self._connection.disconnect(asyncssh.DISC_BY_APPLICATION, reason)

    def _not_judged(self, user: str, trouble: RaftmftError) -> None:
        """Unless the node refused the client, the fault is ours. At "permission denied" it would not try again."""
        if self._connection is not None and (not isinstance(trouble, Refused) or trouble.code == Code.STALE_EPOCH):
            log.info("a login could not be checked: %s", trouble, extra=fields(user=user, address=self.client.address))
            if self.proofs.refused is not None:
                self.proofs.refused = user, "no answer"  # the keys that it offered on its way are no guess either
            self._connection.disconnect(asyncssh.DISC_SERVICE_NOT_AVAILABLE, "cannot serve now, try again later")

    def _may_try(self) -> bool:
        """Counts a password or code before it is looked at: a client that hangs up on the question has tried, too."""
        self._passwords += 1
        return self.session is None and self._passwords <= MAX_PASSWORDS

    async def _check_password(self, user: str, password: str) -> Verdict | None:
        try:
            return await self._authenticator.check_password(self.client, user, password)
        except RaftmftError as trouble:
            self._not_judged(user, trouble)
            return None

    async def _log_in(self, user: str, proof: Proof) -> bool:
        return await self._begin_session(user, self._authenticator.log_in(self.client, user, proof))

    async def _begin_session(self, user: str, login: Awaitable[UserSession]) -> bool:
        """Has the node commit a login. Cancelled (the connection is gone): the session ends as soon as it begins."""
        try:
            self.session = await login
        except RaftmftError as trouble:
            if isinstance(trouble, Refused) and trouble.code == MUST_CHANGE:
                raise asyncssh.PasswordChangeRequired(reworded(str(trouble))) from None
            self._not_judged(user, trouble)
            return False
        self._came_s = time.monotonic()
        self._host.logged_in(self)
        return True
