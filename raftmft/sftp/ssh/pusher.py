"""A process that puts one file on another SFTP server, for node/actions/push.py.

Standard input has an Order as a line of JSON, and then the content. A failure is one line on standard error. Nothing of
this host's own SSH set-up is used: no configuration, known hosts, keys or agent.
"""

from __future__ import annotations

import asyncio
import json
import posixpath
import socket
import sys
from contextlib import suppress
from dataclasses import dataclass

import asyncssh

from raftmft.core.names import clipped, text_of

PIECE_BYTES = 4 << 20
MAX_CONNECT_S = 10
MAX_SILENCE_S = 30
_ALGORITHMS = ("ssh-ed25519", "ecdsa-sha2-nistp256", "ecdsa-sha2-nistp384", "ecdsa-sha2-nistp521", "rsa-sha2-512",
               "rsa-sha2-256")


@dataclass(frozen=True, slots=True, repr=False)
class Order:
    """`pins` are public keys or fingerprints. `target` is in hex, and `temporary` a name beside it."""

    addresses: list[str]
    port: int
    pins: list[str]
    user: str
    password: str
    key: str
    passphrase: str
    target: str
    temporary: str
    overwrite: bool


def _dial(order: Order) -> socket.socket:
    for address in order.addresses[:-1]:
        with suppress(OSError):
            return socket.create_connection((address, order.port), MAX_CONNECT_S)
    return socket.create_connection((order.addresses[-1], order.port), MAX_CONNECT_S)


async def _log_in(order: Order) -> asyncssh.SSHClientConnection:
    """A fingerprint does not say which of a server's keys it is of, so one kind after the other is asked for."""
    try:
        known = [asyncssh.import_public_key(pin) for pin in order.pins if not pin.startswith("SHA256:")]
        keys = [asyncssh.import_private_key(order.key + "\n", order.passphrase or None)] if order.key else None
    except ValueError as error:
        raise ValueError(f"{error}; check key=, passphrase= and host_key=") from None
    shown: list[asyncssh.SSHKey] = []

    class Client(asyncssh.SSHClient):
        def validate_host_public_key(self, host: str, addr: str, port: int, key: asyncssh.SSHKey) -> bool:
            shown.append(key)
            return key.get_fingerprint() in order.pins

    wanted = sorted(_ALGORITHMS, key=lambda name: not any(name.encode() in key.sig_algorithms for key in known))
    for _ in _ALGORITHMS:
        try:
            return await asyncssh.connect(
                sock=_dial(order), client_factory=Client, known_hosts=(known, [], []), server_host_key_algs=wanted,
                username=order.user, password=order.password or None, client_keys=keys, config=None, agent_path=None,
                gss_host=None, x509_trusted_certs=None, login_timeout=MAX_SILENCE_S, keepalive_interval=MAX_SILENCE_S)
        except asyncssh.PermissionDenied:
            raise ValueError(f"it does not let {order.user} in; check user, key and password") from None
        except (asyncssh.HostKeyNotVerifiable, asyncssh.KeyExchangeFailed, asyncssh.ConnectionLost, ConnectionError):
            if not shown or shown[-1].get_fingerprint() in order.pins:
                raise
        others = [name for name in wanted if name.encode() not in shown[-1].sig_algorithms]
        if others in ([], wanted):
            break
        wanted = others
    raise ValueError(f"its host key is {shown[0].get_fingerprint()}, not the pinned one; ask its operator before you "
                     "change host_key")


async def _piece() -> bytes:
    return await asyncio.to_thread(sys.stdin.buffer.read, PIECE_BYTES)


async def _is_same(sftp: asyncssh.SFTPClient, target: bytes) -> bool:
    async with sftp.open(target, "rb") as file:
        while piece := await _piece():
            while piece:
                if not (there := await file.read(len(piece))) or there != piece[:len(there)]:
                    return False
                piece = piece[len(there):]
        return not await file.read(1)


async def _rename(sftp: asyncssh.SFTPClient, temporary: bytes, target: bytes, overwrite: bool) -> None:
    if overwrite:
        with suppress(asyncssh.SFTPOpUnsupported):
            return await sftp.posix_rename(temporary, target)
        with suppress(asyncssh.SFTPError):
            await sftp.remove(target)
    await sftp.rename(temporary, target)


async def _put(sftp: asyncssh.SFTPClient, order: Order, target: bytes) -> None:
    if not order.overwrite and await sftp.exists(target):
        if await _is_same(sftp, target):  # an earlier attempt got this far
            return
        raise ValueError(f"{clipped(text_of(target), 100)} is there with other content; remove it, or give "
                         "overwrite=yes")
    if (folder := posixpath.dirname(target)) and not await sftp.isdir(folder):
        with suppress(asyncssh.SFTPError):  # a drop box may not be looked at, and still take files
            await sftp.makedirs(folder, exist_ok=True)
    temporary = posixpath.join(folder, order.temporary.encode())
    try:
        async with sftp.open(temporary, "wb") as file:
            while piece := await _piece():
                await file.write(piece)
            with suppress(asyncssh.SFTPOpUnsupported):
                await file.fsync()
        await _rename(sftp, temporary, target, order.overwrite)
    except asyncssh.SFTPError:
        with suppress(asyncssh.Error):
            await sftp.remove(temporary)
        raise


async def _push(order: Order) -> None:
    target = bytes.fromhex(order.target)
    async with await _log_in(order) as connection:
        try:
            await _put(await connection.start_sftp_client(), order, target)
        except asyncssh.SFTPError as error:
            raise ValueError(f"{clipped(text_of(target), 100)}: {error.reason}") from None


if __name__ == "__main__":
    try:
        asyncio.run(_push(Order(**json.loads(sys.stdin.buffer.readline()))))
    except (asyncssh.Error, OSError, ValueError) as failure:
        sys.exit(clipped(getattr(failure, "strerror", "") or str(failure) or type(failure).__name__))
