"""Logs in to the server that a file is pushed to, or that stores backups.

This host's own SSH configuration, known hosts, keys and agent are not used.
"""

from __future__ import annotations

import functools
import importlib
import re
import socket
from collections.abc import Callable, Sequence
from typing import Any

import asyncssh

from raftmft.immutable import immutable
from raftmft.outbound import dialer
from raftmft.outbound.push_link import CredentialsRefused, ServerError, reason_of
from raftmft.outbound.sftp import algorithms, group_exchange, tolerance
from raftmft.outbound.sftp.algorithms import DSA, SHA1_RSA, Algorithms
from raftmft.outbound.sftp.group_exchange import LEAST_BITS, LEAST_LEGACY_BITS, GroupRequest
from raftmft.outbound.sftp.link import Login

OnVerified = Callable[[asyncssh.SSHClientConnection], None]
MAX_SILENCE_S = 30
_HANDSHAKE_ERRORS = (
    asyncssh.HostKeyNotVerifiable,
    asyncssh.KeyExchangeFailed,
    asyncssh.ConnectionLost,
    ConnectionError,
)
_ABOUT_CREDENTIALS = re.compile(r"(?i)(auth\w*|log[io]n) (fail|attempts)|password|\blocked")


@immutable
class OptionNames:
    """How error messages refer to the caller's options."""

    key_options: str
    host_key: str
    allow_sha1: str
    allow_legacy: str = ""
    """Empty if the caller cannot allow legacy algorithms."""


PUSH_NAMES = OptionNames(
    "key=, passphrase= and host_key=",
    "host_key",
    "set ssh_rsa=yes",
    "push through a connection that has --legacy-algorithms",
)


class UnknownHostKey(ServerError):
    """The server's host key, which has this `fingerprint`, is not pinned."""

    def __init__(self, fingerprint: str, advice: str) -> None:
        super().__init__(f"the server's host key is {fingerprint}, not the pinned one; {advice}")
        self.fingerprint = fingerprint


class UnusableKey(ServerError):
    """The private key or a pinned public key cannot be loaded."""


class _Client(asyncssh.SSHClient):
    """Checks the pins, and records the host keys that were not pinned as public keys.

    asyncssh is given no known hosts, because it would then request only their types of keys.
    """

    def __init__(self, login: Login, known: list[asyncssh.SSHKey], on_verified: OnVerified | None) -> None:
        self.shown: list[asyncssh.SSHKey] = []
        self.group = GroupRequest(LEAST_LEGACY_BITS if login.legacy_algorithms else LEAST_BITS)
        self._pins = login.pins
        self._known = known
        self._on_verified = on_verified
        self._connection: asyncssh.SSHClientConnection | None = None

    def connection_made(self, conn: asyncssh.SSHClientConnection) -> None:
        self._connection = conn
        self.group.apply_to(conn)
        tolerance.accept_any_version_line(conn)
        tolerance.accept_packets_during_key_exchanges(conn)

    def kbdint_auth_requested(self) -> Any:
        tolerance.accept_any_prompt(self._connection)
        return NotImplemented  # asyncssh answers with the password

    def validate_host_public_key(self, host: str, addr: str, port: int, key: asyncssh.SSHKey) -> bool:
        if key in self._known:
            return True
        self.shown.append(key)
        return key.get_fingerprint() in self._pins

    def begin_auth(self, username: str) -> None:
        tolerance.offer_sha1_first_to_old_servers(self._connection)
        if self._on_verified and self._connection:
            self._on_verified(self._connection)

    def offer(self) -> Algorithms:
        """Returns what the server offered in the latest attempt.

        Most servers just disconnect if no algorithm matches, and asyncssh has no public way to get their offer.
        """
        return algorithms.offer_in(self._connection._server_kexinit if self._connection else b"")


@functools.cache
def prepare_fork() -> None:
    """Does once, for all forks, what the libraries put off until the first login (child/fork_server.py)."""
    for module in ("concurrent.futures.thread", "pwd"):
        importlib.import_module(module)
    asyncssh.import_private_key(asyncssh.generate_private_key("ssh-ed25519").export_private_key()).sign(
        b"", b"ssh-ed25519"
    )


def _dial(login: Login) -> socket.socket:
    return dialer.reach(dialer.DialRoute(login.addresses, login.proxy), login.host, login.port)


def _key_pairs(key: asyncssh.SSHKey | None, ssh_rsa: bool) -> Sequence[asyncssh.SSHKeyPair] | None:
    """Some servers announce SHA-2 signatures and accept only SHA-1, so `ssh_rsa` offers an RSA key a second time."""
    if key is None:
        return None
    if not ssh_rsa or key.get_algorithm() != SHA1_RSA:
        return asyncssh.load_keypairs([key])
    pairs = asyncssh.load_keypairs([key, key])
    pairs[1].sig_algorithms = (SHA1_RSA.encode(),)
    return pairs


async def log_in(
    login: Login,
    names: OptionNames = PUSH_NAMES,
    *,
    dial: Callable[[Login], socket.socket] = _dial,
    on_verified: OnVerified | None = None,
) -> asyncssh.SSHClientConnection:
    """Connects to a server that has a pinned host key. Raises ServerError, asyncssh.Error or OSError.

    A fingerprint does not say which of a server's keys it belongs to, so one key type after another is requested.
    If the group exchange yields no acceptable group, the server's other key exchanges are tried.
    `on_verified` is called between the check of the host key and the login.
    """
    try:
        known = [asyncssh.import_public_key(pin) for pin in login.pins if not pin.startswith("SHA256:")]
        # Testing the primes of an RSA key would take 0.2 CPU seconds at each login. A wrong key is refused anyway.
        key = (
            asyncssh.import_private_key(login.key + "\n", login.passphrase or None, unsafe_skip_rsa_key_validation=True)
            if login.key
            else None
        )
    except ValueError as error:
        raise UnusableKey(f"{error}; check {names.key_options}") from None
    client = _Client(login, known, on_verified)
    shown = client.shown
    allowed = algorithms.allowed(ssh_rsa=login.ssh_rsa, legacy=login.legacy_algorithms)
    wanted = sorted(allowed.host_keys, key=lambda name: not any(name.encode() in pin.sig_algorithms for pin in known))
    while True:  # each repetition has fewer key exchanges or host key types
        client.group = GroupRequest(client.group.least_bits)
        try:
            return await asyncssh.connect(
                sock=dial(login),
                client_factory=lambda: client,
                known_hosts=([], [], []),
                server_host_key_algs=wanted,
                username=login.user,
                password=login.password or None,
                client_keys=_key_pairs(key, SHA1_RSA in allowed.host_keys),
                config=None,
                agent_path=None,
                gss_host=None,
                x509_trusted_certs=None,
                login_timeout=MAX_SILENCE_S,
                keepalive_interval=MAX_SILENCE_S,
                utf8_decode_errors=tolerance.DECODE_ERRORS,
                **algorithms.connect_options(allowed),
            )
        except asyncssh.PermissionDenied:
            raise CredentialsRefused(
                f"the server refused the login of {login.user}; "
                f"check user, key and password{_hint_for_key(key, allowed, names)}"
            ) from None
        except (asyncssh.DisconnectError, ConnectionError) as error:
            if client.group.has_failed:
                fixed = [name for name in allowed.key_exchanges if not name.startswith(group_exchange.PREFIX)]
                if set(fixed).isdisjoint(client.offer().key_exchanges):
                    raise ServerError(_no_group(client.group, names)) from None
                allowed = allowed._replace(key_exchanges=fixed)
                continue
            if not isinstance(error, _HANDSHAKE_ERRORS):
                if not _ABOUT_CREDENTIALS.search(error.reason):  # such as OpenSSH's at MaxAuthTries
                    raise
                raise CredentialsRefused(
                    f"the server refused the login of {login.user} ({reason_of(error)}); check user, key and password"
                ) from None
            if not shown and (mismatch := _mismatch(client.offer(), allowed, names)):
                raise ServerError(mismatch) from None
            if not shown or shown[-1].get_fingerprint() in login.pins:
                raise
        others = [name for name in wanted if name.encode() not in shown[-1].sig_algorithms]
        if others in ([], wanted):
            break
        wanted = others
    raise UnknownHostKey(shown[0].get_fingerprint(), _advice_for_host_key(client.offer(), allowed, names))


def _mismatch(offer: Algorithms, allowed: Algorithms, names: OptionNames) -> str:
    """Returns why the algorithms do not match, or "" if they do. It names an option only if that is sufficient.

    The offer comes last, because long errors are clipped.
    """
    if not any(refused := algorithms.unmatched(offer, allowed)):
        return ""
    if not any(algorithms.unmatched(offer, allowed._replace(host_keys=[*allowed.host_keys, SHA1_RSA]))):
        return f"the server signs only with ssh-rsa (SHA-1); {names.allow_sha1} to accept that"
    unsupported = algorithms.unmatched(offer, algorithms.allowed(legacy=True))
    if names.allow_legacy and not any(unsupported):
        return f"the server needs old algorithms; {names.allow_legacy} to accept them (it offers {refused})"
    return (
        "the server has no supported algorithm; ask its operator to enable current ones (it offers "
        f"{unsupported if names.allow_legacy else refused})"
    )


def _no_group(group: GroupRequest, names: OptionNames) -> str:
    """Returns why the group exchange failed. It names an option only if that can help."""
    advice = f"ask its operator for a group of {LEAST_BITS} bits or more"
    may_allow = names.allow_legacy and group.least_bits > LEAST_LEGACY_BITS
    if not group.received_bits:
        problem = f"the server sent no Diffie-Hellman group of at least {group.least_bits} bits"
        return f"{problem}; {advice}, or {names.allow_legacy}" if may_allow else f"{problem}; {advice}"
    problem = f"the server's Diffie-Hellman group has only {group.received_bits} bits"
    if may_allow and group.received_bits >= LEAST_LEGACY_BITS:
        return f"{problem}; {advice}, or {names.allow_legacy} to accept it"
    return f"{problem}; {advice}"


def _hint_for_key(key: asyncssh.SSHKey | None, allowed: Algorithms, names: OptionNames) -> str:
    kind = key.get_algorithm() if key else ""
    if kind == SHA1_RSA and kind not in allowed.host_keys:
        return f", or {names.allow_sha1} if it accepts only SHA-1 signatures"
    if kind == DSA and kind not in allowed.host_keys and names.allow_legacy:
        return f", or {names.allow_legacy} to use a DSA key"
    return ""


def _advice_for_host_key(offer: Algorithms, allowed: Algorithms, names: OptionNames) -> str:
    refused = set(offer.host_keys) - set(allowed.host_keys)
    if SHA1_RSA in refused and {"rsa-sha2-256", "rsa-sha2-512"}.isdisjoint(offer.host_keys):
        return f"if you pinned its RSA key, which signs only with SHA-1, {names.allow_sha1}"
    advice = f"ask the server's operator before you change {names.host_key}"
    if DSA in refused and names.allow_legacy:
        return f"if you pinned its DSA key, {names.allow_legacy}, and otherwise {advice}"
    return advice
