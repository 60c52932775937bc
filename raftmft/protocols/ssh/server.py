"""The SSH server: asyncssh with this project's authentication, sessions and limits.

The node commits a login before USERAUTH_SUCCESS is sent. A password login is committed in `validate_password`. A public
key login is committed in `send_userauth_success`, after public_keys.py has verified the signature. That method is
overridden so that no code path can send a success without a committed login. If the connection is lost during the
commit, the new session is ended again. Only the "sftp" subsystem and the `scp` command are offered.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import logging
import time
from collections.abc import Awaitable, Iterator, Sequence
from contextlib import contextmanager
from typing import cast

import asyncssh

from raftmft.core.identity.credentials.password_policy import CANNOT_CHANGE, MUST_CHANGE
from raftmft.core.identity.refusals import KEY_WITHOUT_CODE, NO_ANSWER
from raftmft.core.outcome import Code
from raftmft.errors import FailureCondition, Overloaded, RaftmftError
from raftmft.files.errors import Refused
from raftmft.files.user_session import UserSession
from raftmft.logs.lines import fields
from raftmft.protocols.host import AcceptedClient, Authenticator, Host, ProtocolTimings
from raftmft.protocols.ssh import channel, cipher_offer, encryption, hardening, negotiation, quirks
from raftmft.protocols.ssh.channel import WINDOW_BYTES, WindowedChannel
from raftmft.protocols.ssh.cipher_offer import GcmPreferringConnection
from raftmft.protocols.ssh.keyboard_interactive import Challenge, KeyboardInteractive
from raftmft.protocols.ssh.options import MAX_PKTSIZE, ServerOptions
from raftmft.protocols.ssh.public_keys import KeyVerifier
from raftmft.protocols.ssh.scp.command_line import Command
from raftmft.protocols.ssh.scp.transfer import Scp
from raftmft.protocols.ssh.sftp.engine import SftpEngine
from raftmft.protocols.ssh.sftp.operations import Operations
from raftmft.protocols.ssh.subsystem import Serving, SftpChannel
from raftmft.text.display import clipped
from raftmft.text.wording import reworded
from raftmft.wire.client_guesses import Guess
from raftmft.wire.worker.logins import Proof, Verdict

log = logging.getLogger(__name__)

IDLE_S = 5.0
"""A draining worker ends sessions that have no open file and were silent this long. A reply takes less time."""
MAX_CHANNELS = 10
"""The same as sshd's MaxSessions. asyncssh's own limit would not count a closed channel whose data is still unread."""
MAX_PASSWORDS = 6
MAX_OFFERS = 24
"""Limits the failed attempts of any kind on one connection. It is high because agents offer many keys."""
UNSENT_HIGH_BYTES = 4 << 20
UNSENT_LOW_BYTES = 1 << 20


def assert_patched_names() -> None:
    """Raises AssertionError if the asyncssh internals that this package relies on have changed.

    The checks search the source of whole modules. To return the source of a class, `inspect` parses its module, which
    takes as long as the rest of a worker's startup.
    """
    channel.assert_patched_names()
    hardening.assert_patched_names()
    quirks.assert_patched_names()
    encryption.assert_patched_names()
    negotiation.assert_patched_names()
    cipher_offer.assert_patched_names()
    connection = asyncssh.SSHServerConnection
    for name in ("send_userauth_success", "validate_public_key"):
        assert inspect.iscoroutinefunction(getattr(connection, name, None)), f"asyncssh has no async {name}"
    for name in (
        "send_userauth_failure",
        "_send_deferred_packets",
        "_send_kexinit",
        "pause_writing",
        "resume_writing",
        "connection_made",
        "get_owner",
        "disconnect",
        "_cancel_login_timer",
        "_login_timer_callback",
        "create_server_channel",
        "_update_recv_pktlen",
        "_send_version",
    ):
        assert callable(getattr(connection, name, None)), f"asyncssh has no {name}"
    names = set(inspect.getsource(asyncssh.connection.SSHConnection.__init__).split())
    assert {
        "self._kex_complete",
        "self._auth:",
        "self._transport:",
        "self._login_timer:",
        "self._session_id",
        "self._deferred_packets:",
    } <= names, "asyncssh renamed its state"


class SshConnection(GcmPreferringConnection):
    """One SSH connection. `is_clear` is set while no key exchange delays the output and the peer is reading."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, options: ServerOptions, client: AcceptedClient, timings: ProtocolTimings
    ) -> None:
        self.client = client
        self.address = client.address
        self.is_clear = asyncio.Event()
        self._is_full = False
        super().__init__(loop, options, timings)
        # Each connection has its own remaining login time. asyncssh cancels this timer when the login is complete.
        self._cancel_login_timer()
        self._login_timer = loop.call_later(client.limit_s, self._login_timer_callback)
        self._login_deadline_s = loop.time() + client.limit_s
        self._paused_s = 0.0
        self.node_requests = 0
        """The number of login requests for which the client awaits the node."""

    @contextmanager
    def awaiting_node(self) -> Iterator[None]:
        """Stops the login timer during the block, whose duration the node limits."""
        if not self.node_requests:
            self._paused_s = self._loop.time()
            self._cancel_login_timer()
        self.node_requests += 1
        try:
            yield
        finally:
            self.node_requests -= 1
            if not self.node_requests and self._transport is not None and not self._auth_complete:
                self._login_deadline_s += self._loop.time() - self._paused_s
                self._login_timer = self._loop.call_at(self._login_deadline_s, self._login_timer_callback)

    def _send_version(self) -> None:
        if self.client.identification:
            self._server_version = self.client.identification.rstrip()
        else:
            super()._send_version()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Limits the send buffer. While it is full the peer is not read, so that replies cannot accumulate."""
        cast(asyncio.WriteTransport, transport).set_write_buffer_limits(UNSENT_HIGH_BYTES, UNSENT_LOW_BYTES)
        super().connection_made(transport)

    def create_server_channel(
        self,
        encoding: str | None = None,
        errors: str = "strict",
        window: int = WINDOW_BYTES,
        max_pktsize: int = MAX_PKTSIZE,
    ) -> WindowedChannel:
        """Creates a binary channel without a terminal, whose window counts against the worker's budget."""
        self._update_recv_pktlen(max_pktsize)
        return WindowedChannel.of(self, self._loop, errors, window, max_pktsize, self.budget)

    def pause_writing(self) -> None:
        """Called when the send buffer is full. Pauses reading as well."""
        self._is_full = True
        self.is_clear.clear()
        self.pause_for("full")

    def resume_writing(self) -> None:
        """Called when the send buffer has drained."""
        self._is_full = False
        self._set_if_clear()
        self.resume_for("full")

    def _send_kexinit(self) -> None:
        self.is_clear.clear()  # asyncssh buffers whatever is sent during a key exchange
        super()._send_kexinit()

    def _send_deferred_packets(self) -> None:
        super()._send_deferred_packets()
        self._set_if_clear()

    def _set_if_clear(self) -> None:
        if self._kex_complete and not self._deferred_packets and not self._is_full:
            self.is_clear.set()

    async def validate_public_key(
        self, username: str, alg: bytes, key_data: bytes, msg: bytes, signature: bytes
    ) -> bool:
        """Replaces asyncssh's checks of keys and certificates with those of public_keys.py."""
        owner = self.get_owner()
        signed = asyncssh.packet.String(self._session_id) + msg if msg else b""
        return isinstance(owner, SshServer) and await owner.check_key(username, key_data, signed, signature)

    def send_userauth_failure(self, partial_success: bool) -> None:
        """Sends a failure, or disconnects the client if it has used up its attempts."""
        owner = self.get_owner()
        if isinstance(owner, SshServer) and owner.is_out_of_attempts():
            self.disconnect(asyncssh.DISC_NO_MORE_AUTH_METHODS_AVAILABLE, "Too many authentication failures")
            return
        super().send_userauth_failure(partial_success)

    async def send_userauth_success(self) -> None:
        """Commits the login and then sends the success, unless a newer attempt has replaced this one."""
        owner = self.get_owner()
        attempt = self._auth
        if not isinstance(owner, SshServer) or not await owner.commit_login():
            if self._transport is not None and self._auth is attempt:
                self.send_userauth_failure(isinstance(owner, SshServer) and owner.interactive.has_key)
            return
        if self._transport is not None and self._auth is attempt:
            await super().send_userauth_success()


class SshServer(asyncssh.SSHServer):
    """Authenticates the client of one connection and opens its channels."""

    def __init__(self, host: Host, authenticator: Authenticator, notice: str = "") -> None:
        self._host = host
        self._unsent_notice = notice
        self._authenticator = authenticator
        self._connection: SshConnection | None = None
        self.key_verifier: KeyVerifier  # set in connection_made
        self._passwords = self._attempts = self._channels = 0
        self._engines: set[Serving] = set()
        self._active_s = time.monotonic()
        self.session: UserSession | None = None
        self.begin_auth("")  # connection_lost reads the login state even if the client never requests a login

    # --- asyncssh.SSHServer ----------------------------------------------------------------------
    def connection_made(self, conn: asyncssh.SSHServerConnection) -> None:
        """Registers the new connection with the worker."""
        assert isinstance(conn, SshConnection)
        self._connection = conn
        self.key_verifier = KeyVerifier(self._authenticator, conn.client, conn.signature_algorithms)
        conn.budget = self._host.memory
        self._host.connected(self)

    def connection_lost(self, exc: Exception | None) -> None:
        """Reports refused keys to the node, or ends the session if there is one."""
        # asyncssh closes a connection on any unexpected exception, and logs that only at the debug level.
        if self.session is not None and exc is not None and not isinstance(exc, asyncssh.Error | OSError):
            log.error(
                "a session ended because of an internal error (%s); please report this",
                clipped(f"{type(exc).__name__}: {exc}"),
                extra=fields(**self.session.about),
            )
        if self._connection is not None:
            self._connection.is_clear.set()
            if self.session is None:
                if self._connection.node_requests:
                    self._host.left_during_login(self.client)
                    self._excuse_refused_keys()
                self._host.ended_without_login(self.client)
                if self.key_verifier.refused is not None:
                    self._authenticator.report_refusal(
                        self.client, *self.key_verifier.refused, self.key_verifier.offers.hexdigest()
                    )
                if self.interactive.has_key and not self._passwords:  # an unattended client cannot be prompted
                    self._authenticator.report_refusal(self.client, self._user, KEY_WITHOUT_CODE, "")
        self._host.disconnected(self, [engine.task for engine in self._engines])

    def begin_auth(self, username: str) -> bool:
        """Requires authentication of every user. The exchange starts over when the user name changes."""
        if self._unsent_notice and self._connection is not None:
            self._connection.send_auth_banner(f"{self._unsent_notice}\n".replace("\n", "\r\n"))
            self._unsent_notice = ""
        self._user = username
        self.interactive = KeyboardInteractive(
            functools.partial(self._check_password, username), functools.partial(self._log_in, username)
        )
        return True

    def password_auth_supported(self) -> bool:
        """Offers passwords, unless a key was verified and only a one-time code is missing."""
        return not self.interactive.has_key

    def public_key_auth_supported(self) -> bool:
        """Offers public keys, unless a key was verified and only a one-time code is missing."""
        return not self.interactive.has_key

    def kbdint_auth_supported(self) -> bool:
        """Always offers keyboard-interactive authentication."""
        return True

    def get_kbdint_challenge(self, username: str, lang: str, submethods: str) -> Challenge | bool:
        """Returns the first challenge, or False if no further attempt is allowed."""
        return self._count_password_attempt() and self.interactive.begin()

    async def validate_kbdint_response(self, username: str, responses: Sequence[str]) -> Challenge | bool:
        """Returns the next challenge, or whether the login is committed."""
        return self.session is None and await self.interactive.answered(list(responses))

    async def validate_password(self, username: str, password: str) -> bool:
        """Returns True when the login is committed. The client sees the same refusal for every cause."""
        return self._count_password_attempt() and await self._begin_session(
            username, self._authenticator.log_in_by_password(self.client, username, password)
        )

    async def change_password(self, username: str, old_password: str, new_password: str) -> bool:
        """Like `validate_password`, and sets the new password that the client was asked for."""
        return self._count_password_attempt() and await self._begin_session(
            username, self._authenticator.log_in_by_password(self.client, username, old_password, new_password)
        )

    def session_requested(self) -> SftpChannel | bool:
        """Opens a channel, unless MAX_CHANNELS are already open."""
        if self.session is None or self._channels >= MAX_CHANNELS:
            return False
        self._channels += 1
        return SftpChannel(self.channel_opened, self.channel_closed)

    @property
    def client(self) -> AcceptedClient:
        """The client, as the listener handed it over, and with its version string once that has arrived."""
        assert self._connection is not None
        return self._connection.client._replace(software=self._connection.get_extra_info("client_version", ""))

    # --- for the connection and its channels -----------------------------------------------------
    def is_out_of_attempts(self) -> bool:
        """Counts a failed attempt and returns whether the client has used up its attempts."""
        self._attempts += 1
        return self._passwords >= MAX_PASSWORDS or self._attempts > MAX_OFFERS

    async def check_key(self, user: str, key: bytes, signed: bytes, signature: bytes) -> bool:
        """Works like `KeyVerifier.check`, but disconnects the client if the node cannot decide."""
        try:
            return await self._from_node(self.key_verifier.check(user, key, signed, signature))
        except RaftmftError as error:
            self._check_failed(user, error)
            return False

    async def commit_login(self) -> bool:
        """Commits the login for a verified key if necessary, and returns whether a login is committed.

        Returns False for a key whose user also needs a one-time code.
        """
        if self.session is None and (proven := self.key_verifier.take()) is not None:
            proof = Proof("publickey", proven.credential, proven.key)
            if proven.needs_code:
                self.interactive.key_proven(proof)
                return False
            return await self._log_in(proven.user, proof)
        return self.session is not None

    def channel_opened(self, channel: asyncssh.SSHServerChannel[bytes], command: Command | None) -> Serving:
        """Starts serving a channel: SFTP if `command` is None, and otherwise scp."""
        assert self.session is not None and self._connection is not None and isinstance(channel, WindowedChannel)
        self.session.ping = self._connection.ping
        self.session.resumes_overwrites = Guess.RESUMES_OVERWRITES.applies_to(self.client.software)
        files = self._host.file_session(self.session)
        is_clear = self._connection.is_clear
        engine: Serving
        if command is None:
            engine = SftpEngine(
                channel, Operations(files, sends_link_first=self._connection.sends_link_first), is_clear
            )
        else:
            engine = Scp(channel, is_clear, command, files)
        self._engines.add(engine)
        engine.task.add_done_callback(lambda _: self._engines.discard(engine))
        return engine

    def channel_closed(self) -> None:
        """Records that a channel was closed."""
        self._channels -= 1

    def is_busy(self) -> bool:
        """Returns whether the client has a file open, or has connected, logged in or sent data within IDLE_S.

        A recently active client is probably between two files of a batch.
        """
        since = time.monotonic() - IDLE_S
        return self._active_s > since or (
            self.session is not None
            and (self.session.handle_count > 0 or any(engine.heard_s > since for engine in self._engines))
        )

    def disconnect(self, reason: str) -> None:
        """Ends the connection; `connection_lost` follows."""
        if self._connection is not None:
            if reason == Overloaded.TEXT:
                self._excuse_refused_keys()
            self._connection.disconnect(asyncssh.DISC_BY_APPLICATION, reason)

    def _check_failed(self, user: str, error: RaftmftError) -> None:
        """Disconnects the client if the server failed to check its login.

        The client would not try again after "permission denied". Does nothing if the node refused the credentials.
        """
        if self._connection is not None and (not isinstance(error, Refused) or error.code == Code.STALE_EPOCH):
            reason = Overloaded.TEXT
            if error.condition != FailureCondition.OVERLOADED:  # the node logs overload, at a limited rate
                log.info(
                    "a login could not be checked: %s", error, extra=fields(user=user, address=self.client.address)
                )
                reason = "cannot serve now, try again later"
            self._excuse_refused_keys()
            self._connection.disconnect(asyncssh.DISC_SERVICE_NOT_AVAILABLE, reason)

    def _excuse_refused_keys(self) -> None:
        """Keeps earlier keys from counting as a failed login, because the next credential might have been accepted."""
        if self.key_verifier.refused is not None:
            self.key_verifier.refused = self.key_verifier.refused[0], NO_ANSWER

    async def _from_node[Result](self, answer: Awaitable[Result]) -> Result:
        assert self._connection is not None
        with self._connection.awaiting_node():
            return await answer

    def _count_password_attempt(self) -> bool:
        """Counts a password attempt before it is checked, so that a client cannot avoid the count by abandoning it."""
        self._passwords += 1
        return self.session is None and self._passwords <= MAX_PASSWORDS

    async def _check_password(self, user: str, password: str) -> Verdict | None:
        try:
            return await self._from_node(self._authenticator.check_password(self.client, user, password))
        except RaftmftError as error:
            self._check_failed(user, error)
            return None

    async def _log_in(self, user: str, proof: Proof) -> bool:
        return await self._begin_session(user, self._authenticator.log_in(self.client, user, proof))

    async def _begin_session(self, user: str, login: Awaitable[UserSession]) -> bool:
        """Waits for the node to commit a login. If the call is cancelled, the session is ended as soon as it exists."""
        try:
            self.session = await self._from_node(login)
        except RaftmftError as error:
            if isinstance(error, Refused) and error.code in (MUST_CHANGE, CANNOT_CHANGE):
                self.key_verifier.refused = None  # The password was correct, so the keys before it were no guesses.
                if error.code == MUST_CHANGE:
                    raise asyncssh.PasswordChangeRequired(reworded(str(error))) from None
                if self._connection is not None:
                    self._connection.disconnect(asyncssh.DISC_NO_MORE_AUTH_METHODS_AVAILABLE, str(error))
            self._check_failed(user, error)
            return False
        self._active_s = time.monotonic()
        self._host.logged_in(self)
        return True
