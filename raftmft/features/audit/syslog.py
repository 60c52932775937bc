"""Sends the audit log from the leader to a syslog receiver over TLS (RFC 5425). Each record is sent at least once.

The audit log itself is the queue, and the cursor is in the replicated state. Syslog has no acknowledgments, and a
successful write proves only that the kernel has the bytes. The way a connection ends proves more, because a receiver
that closes with unread bytes resets the connection.

Records are therefore sent immediately, but in *rounds* of one connection each. The cursor advances only when a round
ends cleanly: the receiver has closed its side, and TCP has acknowledged all bytes without a reset. A receiver that
closes without TLS close_notify cannot be distinguished from one that read everything and then crashed, so it must also
accept another connection before the cursor advances.

While the leader cannot connect, another member performs its rounds (node/runtime/delegation.py).

A paused cluster (core/pause.py) sends nothing, because its log forks from the one that the receiver has.
"""

from __future__ import annotations

import fcntl
import logging
import os
import socket
import ssl
import termios
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import Any

import trio

from raftmft import __version__
from raftmft.cluster.certificates import SealBroken
from raftmft.core.audit.archive import Receiver
from raftmft.core.audit.commands import SyslogSent, SyslogSet
from raftmft.core.audit.formats import cef_line, json_line, syslog_frame
from raftmft.core.audit.log import AuditLog
from raftmft.core.members.local_failures import LocalFailure
from raftmft.errors import ConfigError, RaftmftError
from raftmft.features.audit.reading import AuditReader
from raftmft.logs.lines import fields
from raftmft.memory_file import memory_file
from raftmft.node.egress import allowed_addresses
from raftmft.node.egress.errors import Failed
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.delegation import Delegated
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.failover import Failover, Service
from raftmft.node.runtime.jobs import JobNode
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import note_error, note_run
from raftmft.outbound import tls
from raftmft.outbound.client_usage import missing_usage
from raftmft.text.addresses import address_of
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

IDENTITY = "syslog identity"
"""The name under which the client's certificate and key are sealed."""
ROUND_S = 2.0
LOOK_S = 0.1
LEADS_S = 0.5
FIRST_RETRY_S = 0.5
MAX_RETRY_S = 30.0
CONNECT_LIMIT_S = 10.0
ROUND_LIMIT_S = 120.0

# The records per read, and the reads per round. Their product limits how many are sent again after a failure.
PAGE = 2000
MAX_PAGES = 20

MAX_ERROR_CHARS = 400
SERVICE = Service("syslog", "syslog receiver")

Stream = trio.SSLStream[trio.SocketStream]


def tls_context(ca: str, identity: bytes) -> ssl.SSLContext:
    """Returns a TLS context that trusts only `ca` and presents `identity`, if any. Raises ConfigError.

    `identity` is a client certificate with its key. Both arguments are in PEM format.
    """
    try:
        context = tls.client_context(ca, require_close_notify=True)
    except ValueError:
        raise ConfigError("ca contains no certificate; give the receiver's CA certificate in PEM format") from None
    if identity:
        with memory_file(identity) as path:
            try:
                context.load_cert_chain(path, password="")
            except ssl.SSLError:
                raise ConfigError(
                    "identity must contain a certificate and its key, in PEM format and without a passphrase"
                ) from None
    return context


class Sender:
    """Sends records while this node is the leader. Every node must call `run`."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        reader: AuditReader,
        vault: Vault,
        leads: Callable[[], bool],
        *,
        round_s: float = ROUND_S,
        look_s: float = LOOK_S,
        leads_s: float = LEADS_S,
        first_retry_s: float = FIRST_RETRY_S,
    ) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._reader = reader
        self._vault = vault
        self._leads = leads
        self.round_s = round_s
        self.look_s = look_s
        self.leads_s = leads_s
        self.first_retry_s = first_retry_s
        self._setting = trio.CancelScope()
        self._delegated: Delegated | None = None
        state.subscribe(lambda *_: self._setting.cancel(), (SyslogSet,))
        state.on_installed(lambda: self._setting.cancel())

    def share_with_members(self, failover: Failover, node: JobNode) -> None:
        """Lets this member perform rounds for the leader, and the reverse."""
        self._delegated = Delegated(failover, node, "syslog.round", self._round_for_leader)
        failover.checks[SERVICE.kind] = self._check

    async def run(self) -> None:
        """Runs until cancelled. The next leader repeats a round that was interrupted."""
        while True:
            with trio.CancelScope() as self._setting:
                await self._serve()
                await trio.sleep_forever()

    async def _serve(self) -> None:
        retry_s = self.first_retry_s
        while (receiver := self._machine.audit_archive.receiver()) is not None:
            is_due = self._machine.audit.last_index > receiver.sent and not self._machine.settings.is_paused
            if not is_due or not self._leads():
                await trio.sleep(self.leads_s)
                continue
            try:
                here = partial(self._round, receiver)
                args = {"version": receiver.version}
                through = await (self._delegated.run(SERVICE, args, ROUND_LIMIT_S, here) if self._delegated else here())
                await self._epoch.value(SyslogSent(receiver.version, through))
                retry_s = self.first_retry_s
                note_run()
            except (RaftmftError, Failed, Rejected, SealBroken) as error:
                note_error(error)
                await self._report_error(receiver, _reason(error))
                await trio.sleep(retry_s)
                retry_s = min(2 * retry_s, MAX_RETRY_S)

    async def _report_error(self, receiver: Receiver, reason: str) -> None:
        if reason != receiver.error:
            log.warning(
                "cannot send audit records to the syslog receiver %s, will retry: %s",
                receiver.address,
                reason,
                extra=fields(address=receiver.address, reason=reason),
            )
            with suppress(RaftmftError, Rejected):  # the next failure records it again
                await self._epoch.value(SyslogSent(receiver.version, receiver.sent, reason))

    async def _round_for_leader(self, args: dict[str, Any]) -> int:
        receiver = self._machine.audit_archive.receiver()
        if receiver is None or receiver.version != args["version"]:
            raise RaftmftError("the syslog receiver has changed")
        return await self._round(receiver)

    async def _check(self, _: LocalFailure) -> None:
        if (receiver := self._machine.audit_archive.receiver()) is not None:
            with _as_failed(CONNECT_LIMIT_S * 3):
                async with _connected(receiver.address, await self._context(receiver)) as stream:
                    await _close(stream, self.look_s)

    def _identity(self, receiver: Receiver) -> bytes:
        return receiver.sealed_identity and self._vault.open(IDENTITY, receiver.sealed_identity)

    async def _context(self, receiver: Receiver) -> ssl.SSLContext:
        return await trio.to_thread.run_sync(tls_context, receiver.ca, self._identity(receiver))

    async def _round(self, receiver: Receiver) -> int:
        """Sends records over one connection, and returns the last index that the receiver has read."""
        try:
            with _as_failed(ROUND_LIMIT_S):
                return await self._send(receiver, await self._context(receiver))
        except Failed as failure:
            error = failure.__cause__
            is_its_refusal = isinstance(error, OSError | trio.BrokenResourceError) and not isinstance(
                error.__cause__, ssl.SSLCertVerificationError
            )
            if is_its_refusal and (usage := missing_usage(self._identity(receiver).decode(errors="replace"))):
                raise Failed(f"the receiver ended the connection ({failure}); {usage}") from None
            raise

    async def _send(self, receiver: Receiver, context: ssl.SSLContext) -> int:
        at = receiver.sent
        async with _connected(receiver.address, context) as stream:
            until = trio.current_time() + self.round_s
            for _ in range(MAX_PAGES):
                if self._machine.audit.last_index > at:
                    data, at = await self._reader.read(partial(_frames, receiver, self._machine.settings.cluster, at))
                    await stream.send_all(data)
                if trio.current_time() >= until:
                    break
                await trio.sleep(self.look_s)
            has_answered = await _close(stream, self.look_s)
        if not has_answered:
            async with _connected(receiver.address, context) as stream:
                await _close(stream, self.look_s)
        return at


def _frames(receiver: Receiver, cluster: str, after: int, audit: AuditLog) -> tuple[bytes, int]:
    records = audit.with_protocols(audit.query(after_index=after, limit=PAGE))
    frames = [
        syslog_frame(one, cluster, cef_line(one, __version__) if receiver.format == "cef" else json_line(one))
        for one in records
    ]
    return b"".join(frames), records[-1]["index"] if records else after


@contextmanager
def _as_failed(limit_s: float, *, is_local: bool = False) -> Iterator[None]:
    try:
        with trio.fail_after(limit_s):
            yield
    except (OSError, trio.BrokenResourceError, trio.TooSlowError) as error:
        raise Failed(_reason(error), is_local=is_local) from error


@asynccontextmanager
async def _connected(address: str, context: ssl.SSLContext) -> AsyncIterator[Stream]:
    host, port = address_of(address)
    with _as_failed(CONNECT_LIMIT_S, is_local=True):
        addresses = await allowed_addresses.addresses_of(host)  # the receiver is not subject to rules.allowed_hosts
    tcp = await allowed_addresses.dial(host, port, addresses)
    with tcp.socket:
        stream = trio.SSLStream(tcp, context, server_hostname=host)
        with _as_failed(CONNECT_LIMIT_S, is_local=True):
            await stream.do_handshake()
        yield stream


async def _close(stream: Stream, look_s: float) -> bool:
    """Closes the connection, and returns whether the receiver replied with close_notify.

    Raises an error unless the receiver has read all data.
    """
    tcp = stream.transport_stream
    has_answered = True
    try:
        await stream.unwrap()
    except trio.BrokenResourceError as error:
        # The exception for a missing close_notify depends on the versions of Python and OpenSSL.
        cause = error.__cause__
        if not (isinstance(cause, ssl.SSLEOFError | ssl.SSLSyscallError) or "UNEXPECTED_EOF" in str(cause)):
            raise
        has_answered = False
    await tcp.send_eof()
    while await tcp.receive_some():
        pass
    # The receiver may have closed while the last bytes were in flight. It then never acknowledges them, and sends a
    # reset.
    while not (code := tcp.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
        if not any(fcntl.ioctl(tcp.socket.fileno(), termios.TIOCOUTQ, bytes(4))):
            return has_answered
        await trio.sleep(look_s)
    raise OSError(code, os.strerror(code))


def _reason(error: BaseException) -> str:
    if isinstance(error, trio.TooSlowError):
        return "the receiver does not respond, or does not read"
    if isinstance(error, SealBroken):
        return "the client key cannot be decrypted; provide it again with raftmft audit syslog set"
    return clipped(str(error) or str(error.__cause__), MAX_ERROR_CHARS)
