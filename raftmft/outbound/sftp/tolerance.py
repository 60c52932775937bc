"""Nonstandard server behavior that OpenSSH's client tolerates and asyncssh's would not.

- The version line, banners, prompts and status messages may have any encoding.
- The prompt for the password may be in any language.
- A server that announces no signature algorithms probably knows only SHA-1 for RSA keys.
- After the login, a server may go on sending other packets during a key exchange.
- An SFTP status may lack its language tag, and a reply may end with padding or a flag of a later version.
- A listing may end with an empty batch instead of EOF.
- A server may announce the extension "limits" and then refuse it.

This relies on internals of asyncssh, which tests/outbound/test_sftp.py exercises.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

import asyncssh
from asyncssh.auth import MSG_USERAUTH_INFO_REQUEST
from asyncssh.constants import FXP_STATUS, MSG_KEXINIT
from asyncssh.packet import Boolean, PacketDecodeError, SSHPacket, String, UInt32
from asyncssh.sftp import SFTPClientHandler

DECODE_ERRORS = "replace"
"""For the option `utf8_decode_errors`."""
MAX_PADDING_BYTES = 11
"""Less than the smallest entry of a listing, so that none is overlooked."""
USUAL_PACKET_BYTES = 32 << 10
OPENSSH_PACKET_BYTES = 128 << 10
"""A download costs CPU time for each packet. Other servers may never have met a client that accepts large ones."""
_SFTP_VERSION = 3
_AS_ASCII = bytes(range(128)) + b"?" * 128


def accept_any_version_line(connection: Any) -> None:
    """Call it before the connection has received anything. The key exchange still signs the original line."""
    receive = connection._recv_handler

    def receive_version() -> bool:
        line, end, rest = connection._inpbuf.partition(b"\n")
        if not end:
            return bool(receive())
        connection._inpbuf = line.translate(_AS_ASCII) + end + rest
        has_progressed = receive()
        if connection._server_version:
            connection._server_version = bytes(line.removesuffix(b"\r"))
        return bool(has_progressed)

    connection._recv_handler = receive_version


def accept_packets_during_key_exchanges(connection: Any) -> None:
    """Call it before the connection has received anything. It applies after the login, where the previous keys protect
    such packets.
    """

    async def process_kexinit(_: object, kind: int, number: int, packet: SSHPacket) -> None:
        if connection._kex or connection._next_recv_encryption:
            raise asyncssh.ProtocolError("Key exchange already in progress")
        await connection._process_kexinit(kind, number, packet)
        if connection._auth_complete:
            connection._kexinit_received = False  # while it is set, asyncssh accepts only the key exchange

    connection._packet_handlers = {**connection._packet_handlers, MSG_KEXINIT: process_kexinit}


def offer_sha1_first_to_old_servers(connection: Any) -> None:
    """Call it when the login begins. If SHA-1 is allowed, it is the last of the keys, and a refusal may be counted."""
    if not connection._server_sig_algs:
        connection._client_keys.reverse()


def accept_any_prompt(connection: Any) -> None:
    """Call it when a keyboard-interactive login begins.

    asyncssh sends the password once, and only to a single prompt that asks for it in English. Here any other hidden
    prompt gets it too, unless the server also accepts it without one: the prompt may then be for something else.
    """
    process = connection._auth._packet_handlers[MSG_USERAUTH_INFO_REQUEST]

    def process_request(auth: object, kind: int, number: int, packet: SSHPacket) -> None:
        for _ in ("name", "instruction", "language"):
            packet.get_string()
        prompts = [(packet.get_string(), packet.get_boolean()) for _ in range(packet.get_uint32())]
        may_be_password = b"password" not in connection._auth_methods
        rewritten = [
            String("Password:" if may_be_password and not is_shown else text.translate(_AS_ASCII)) + Boolean(is_shown)
            for text, is_shown in prompts
        ]
        process(auth, kind, number, SSHPacket(String("") * 3 + UInt32(len(prompts)) + b"".join(rewritten)))

    connection._auth._packet_handlers = {MSG_USERAUTH_INFO_REQUEST: process_request}


async def start_sftp(connection: asyncssh.SSHClientConnection) -> asyncssh.SFTPClient:
    """Like `connection.start_sftp_client`, but after an error the caller must close the connection."""
    is_openssh = connection.get_extra_info("server_version", "").startswith("SSH-2.0-OpenSSH")
    packet_bytes = OPENSSH_PACKET_BYTES if is_openssh else USUAL_PACKET_BYTES
    writer, reader, _ = await connection.open_session(subsystem="sftp", encoding=None, max_pktsize=packet_bytes)
    handler = _Handler(asyncio.get_running_loop(), DECODE_ERRORS, reader, writer, _SFTP_VERSION)
    await handler.start()
    connection.create_task(handler.recv_packets(), handler.logger)
    with suppress(asyncssh.SFTPOpUnsupported, asyncssh.SFTPPermissionDenied, asyncssh.SFTPFailure):
        await handler.request_limits()
    return asyncssh.SFTPClient(handler, "utf-8", "strict")


class _Padded(SSHPacket):
    def check_end(self) -> None:
        if len(self.get_remaining_payload()) > MAX_PADDING_BYTES:
            super().check_end()


class _Handler(SFTPClientHandler):
    async def _process_packet(self, pkttype: int, pktid: int, packet: SSHPacket) -> None:
        if pkttype == FXP_STATUS:
            code = packet.get_uint32()
            message = b""
            with suppress(PacketDecodeError):
                message = packet.get_string()
            packet = SSHPacket(UInt32(code) + String(message) + String(""))
        else:
            packet.__class__ = _Padded  # a copy would cost time for each block of content
        await super()._process_packet(pkttype, pktid, packet)

    async def readdir(self, handle: bytes) -> Any:
        names, is_last = await super().readdir(handle)
        return names, is_last or not names
