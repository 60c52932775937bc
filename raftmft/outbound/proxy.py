"""A proxy's URL, and the handshakes of HTTP CONNECT and SOCKS5 (RFC 1928 and 1929), without I/O.

A handshake is a generator that yields what to send and exactly how many bytes to read. It never reads beyond the
proxy's reply, so the greeting of an SSH or FTP server stays in the socket even if it arrives in the same packet.
"""

from __future__ import annotations

import base64
import ipaddress
import re
from collections.abc import Generator, Mapping
from contextlib import suppress
from dataclasses import field
from urllib.parse import quote, unquote_to_bytes

from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.text.addresses import address_of, address_text
from raftmft.text.encodings import line_of, text_of_bytes

MAX_PASSWORD_FILE_BYTES = 4096
Handshake = Generator[tuple[bytes, int], bytes]
MAX_HANDSHAKE_S = 20.0
MAX_REPLY_BYTES = 32 << 10
MAX_SOCKS_FIELD_BYTES = 255
_URL = re.compile(r"(?P<scheme>http|socks5h?)://(?:(?P<credentials>.+)@)?(?P<address>[^@/]+)/?", re.IGNORECASE)
_STATUS = re.compile(rb"HTTP/1\.[01] +([1-5][0-9][0-9])\b")
_NO_LOGIN = 0
_PASSWORD_LOGIN = 2
_IPV4 = 1
_NAME = 3
_IPV6 = 4
_DENIED = "it denies access to {}; allow that host and port in the proxy's configuration"
_NEEDS_LOGIN = "it requires authentication; give its user name and password"
_WRONG_LOGIN = "it rejected the user name or password; check them"
_SOCKS_CAUSES = {
    1: "it failed to resolve or reach {}; check the host name and the proxy's log",
    2: _DENIED,
    3: "it has no route to {}; check the proxy's network",
    4: "it cannot resolve or reach {}; check the host name and the proxy's log",
    5: "{} refuses the connection; check the port, and that the server is running",
    6: "{} does not answer; check that firewalls admit the proxy's address",
    8: "it does not support the kind of address of {}; give another one",
}
ANSWERED = " answered "
"""Precedes an HTTP status in an error. A member's stored failure has only that text, so it cannot be reworded."""


class ProxyError(OSError):
    """There is no tunnel. The text names the proxy, the cause and the next step. `headers` are those of a refusal."""

    def __init__(self, text: str, headers: Mapping[str, str] | None = None, *, is_lasting: bool = False) -> None:
        super().__init__(text)
        self.headers = headers or {}
        self.is_lasting = is_lasting


@immutable
class Proxy:
    """An HTTP or SOCKS5 proxy. `str()` names it without its login."""

    host: str
    port: int
    is_socks: bool = False
    user: bytes = field(default=b"", repr=False)
    password: bytes = field(default=b"", repr=False)

    def __str__(self) -> str:
        return f"the proxy {address_text(self.host, self.port)}"

    @property
    def secret_url(self) -> str:
        """The URL with the password, in which a node passes the proxy to its child processes."""
        login = f"{quote(self.user, safe='')}:{quote(self.password, safe='')}@" * self._has_login
        return f"{'socks5' if self.is_socks else 'http'}://{login}{address_text(self.host, self.port)}"

    @property
    def headers(self) -> dict[str, str]:
        """The login for an HTTP proxy, which is sent only to the proxy."""
        token = base64.b64encode(self.user + b":" + self.password).decode()
        return {"proxy-authorization": f"Basic {token}"} if self._has_login else {}

    @property
    def _has_login(self) -> bool:
        return bool(self.user or self.password)

    def handshake(self, host: str, port: int) -> Handshake:
        """Asks for a tunnel. The proxy resolves the name. The generator raises ProxyError."""
        if not re.fullmatch(r"[\w.:%-]{1,255}", host, re.ASCII):
            raise ProxyError(f"{self} cannot be asked for this host name; write it in ASCII", is_lasting=True)
        return self._socks(host, port) if self.is_socks else self._connect(address_text(host, port))

    def refusal(self, status: int, target: str, headers: Mapping[str, str] | None = None) -> ProxyError:
        """Returns the error for a status with which an HTTP proxy refused a request for `target`."""
        if status in (401, 407):  # Tinyproxy answers 401 to a wrong password
            cause = f"{_WRONG_LOGIN}, and that it accepts Basic" if self._has_login else _NEEDS_LOGIN
        elif status == 403:
            cause = _DENIED.format(target) + " (many allow CONNECT only to port 443)" * (not target.endswith(":443"))
        elif status in (500, 502, 503, 504):
            cause = f"it cannot reach {target}; check that address and the proxy's log"
        else:
            cause = f"it did not open a tunnel to {target}; see the proxy's log"
        return ProxyError(f"{self}{ANSWERED}{status}: {cause}", headers, is_lasting=status in (401, 403, 407))

    def broken(self, target: str, *, is_silent: bool = False) -> ProxyError:
        """Returns the error for a handshake that timed out, was cut off, or was answered in another protocol."""
        kind = "a SOCKS5" if self.is_socks else "an HTTP"
        if is_silent:
            return ProxyError(
                f"{self} did not open a tunnel to {target} in time; check that it can reach that "
                f"address, and that it is {kind} proxy"
            )
        return ProxyError(
            f"{self} sent no valid reply to the request for {target}; check that it is {kind} proxy, and its log"
        )

    def _connect(self, target: str) -> Handshake:
        sent = {"host": target, "user-agent": "raftmft", **self.headers}
        lines = [f"CONNECT {target} HTTP/1.1", *(f"{name}: {value}" for name, value in sent.items()), "", ""]
        request = "\r\n".join(lines).encode()
        status = 100
        reply = bytearray()
        start = 0
        while status < 200:
            start = len(reply)
            reply += yield request, len(b"HTTP/")
            request = b""
            while not reply.endswith((b"\n\r\n", b"\n\n")):
                if len(reply) > MAX_REPLY_BYTES or not reply.startswith(b"HTTP/", start):
                    raise self.broken(target)
                reply += yield b"", 1
            if not (match := _STATUS.match(reply, start)):
                raise self.broken(target)
            status = int(match[1])
        if status >= 300:
            fields = (line.partition(":") for line in reply[start:].decode("latin-1").splitlines())
            raise self.refusal(status, target, {name.lower(): value.strip() for name, _, value in fields})

    def _socks(self, host: str, port: int) -> Handshake:
        target = address_text(host, port)
        methods = [_NO_LOGIN, _PASSWORD_LOGIN] if self._has_login else [_NO_LOGIN]
        version, method = yield bytes([5, len(methods), *methods]), 2
        if version != 5:
            raise self.broken(target)
        if method not in methods:
            cause = "it accepts no login by password; check its configuration" if self._has_login else _NEEDS_LOGIN
            raise ProxyError(f"{self} refused the SOCKS5 login: {cause}", is_lasting=True)
        if method == _PASSWORD_LOGIN:
            _, status = yield b"\x01" + _counted(self.user) + _counted(self.password), 2
            if status:
                raise ProxyError(f"{self} refused the SOCKS5 login: {_WRONG_LOGIN}", is_lasting=True)
        version, code = yield b"\x05\x01\x00" + _socks_address(host) + port.to_bytes(2), 2
        if version != 5:
            raise self.broken(target)
        if code:
            cause = _SOCKS_CAUSES.get(code, "it did not open a tunnel to {}; see the proxy's log").format(target)
            raise ProxyError(f"{self} answered with SOCKS5 code {code}: {cause}", is_lasting=code == 2)
        _, kind, first_byte = yield b"", 3
        if (rest := {_IPV4: 3, _IPV6: 15, _NAME: first_byte}.get(kind)) is None:
            raise self.broken(target)
        yield b"", rest + 2  # the proxy's own address and port


def parse(text: str) -> Proxy | None:
    """Parses a proxy's URL; None if it is empty. Raises ValueError, which never repeats the text."""
    if not text.strip():
        return None
    with suppress(ConfigError, UnicodeError):
        if match := _URL.fullmatch(text.strip()):
            user, _, password = (match["credentials"] or "").partition(":")
            return Proxy(
                *address_of(match["address"]),
                match["scheme"].lower() != "http",
                unquote_to_bytes(user),
                unquote_to_bytes(password),
            )
    raise ValueError(
        "proxy must be http://HOST:PORT or socks5://HOST:PORT, also for a destination that uses TLS; a "
        "login precedes the host"
    )


def _counted(value: bytes) -> bytes:
    if len(value) > MAX_SOCKS_FIELD_BYTES:
        raise ProxyError(
            f"a SOCKS5 proxy accepts a user name and a password of at most {MAX_SOCKS_FIELD_BYTES} bytes; check them",
            is_lasting=True,
        )
    return bytes([len(value)]) + value


def _socks_address(host: str) -> bytes:
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return bytes([_NAME]) + _counted(host.encode())
    return bytes([_IPV4 if address.version == 4 else _IPV6]) + address.packed


def read_password(path: str) -> bytes:
    """Reads the proxy's password. Call it for each use, so that a new one needs no restart. Raises ProxyError."""
    try:
        with open(path, "rb") as file:
            return line_of(text_of_bytes(file.read(MAX_PASSWORD_FILE_BYTES))).encode()
    except (OSError, ValueError) as error:
        cause = error.strerror if isinstance(error, OSError) else "it is not one line of text"
        raise ProxyError(
            f"cannot read the proxy's password from {path} ({cause}); check the file and its owner"
        ) from None
