"""An FTP client for tests: ftplib, with the steps of a transfer under the test's control. It verifies the server."""

from __future__ import annotations

import ftplib
import io
import socket
import ssl
from contextlib import suppress
from pathlib import Path

from raftmft.tls_socket import TlsSocket

HOST = "127.0.0.1"
TIMEOUT_S = 120


class Client(ftplib.FTP_TLS):
    """Names are text in which other bytes than UTF-8 are surrogates. Leaving `with` closes without QUIT."""

    reuses_session = False

    def __exit__(self, *_: object) -> None:
        self.close()

    def tell(self, *lines: str | bytes) -> None:
        """Sends commands in one piece."""
        self.sock.sendall(
            b"".join(
                (line.encode("utf-8", "surrogateescape") if isinstance(line, str) else line) + b"\r\n" for line in lines
            )
        )

    def reply(self) -> str:
        """Returns the next reply, whatever its code."""
        return self.getmultiline()

    def ask(self, line: str | bytes) -> str:
        self.tell(line)
        return self.reply()

    def codes(self, *lines: str | bytes) -> list[int]:
        return [int(self.ask(line)[:3]) for line in lines]

    def rest(self) -> list[str]:
        """Returns the replies until the server closes the connection."""
        replies = []
        with suppress(EOFError, ConnectionError):
            while True:
                replies.append(self.reply())
        return replies

    def data_socket(self) -> socket.socket:
        """Connects to a new passive port."""
        _, port = ftplib.parse229(self.sendcmd("EPSV"), (HOST,))
        return socket.create_connection((HOST, port), TIMEOUT_S)

    def secure(self, data: socket.socket) -> ssl.SSLSocket:
        self.context.sslsocket_class = TlsSocket  # or a refused transfer could break the control connection
        return self.context.wrap_socket(
            data,
            server_hostname=HOST,
            suppress_ragged_eofs=False,
            session=self.sock.session if self.reuses_session else None,
        )

    def ntransfercmd(self, cmd: str, rest: int | str | None = None) -> tuple[socket.socket, int | None]:
        data, size = ftplib.FTP.ntransfercmd(self, cmd, rest)
        return self.secure(data) if self._prot_p else data, size

    def put(self, command: str, content: bytes, rest: int | None = None) -> str:
        """Sends bytes in the current mode, and returns the last reply, whatever its code."""
        try:
            with self.transfercmd(command, rest) as data, suppress(OSError):
                data.sendall(content)
                if isinstance(data, ssl.SSLSocket):
                    data.unwrap()
        except ftplib.Error as refusal:
            return str(refusal)
        return self.reply()

    def get(self, command: str, rest: int | None = None) -> bytes:
        """Returns the bytes of a download or listing in the current mode. Raises ftplib.Error."""
        content = io.BytesIO()
        with self.transfercmd(command, rest) as data, suppress(ssl.SSLError):
            while piece := data.recv(1 << 16):
                content.write(piece)
        self.voidresp()
        return content.getvalue()

    def cut(self, command: str, content: bytes) -> str:
        """Sends bytes and ends the data connection without `close_notify`. Returns the reply."""
        with self.transfercmd(command) as data:
            data.sendall(content)
            data.shutdown(socket.SHUT_WR)
            return self.reply()


def dial(
    port: int, ca: str | Path, *, is_implicit: bool = False, version: ssl.TLSVersion = ssl.TLSVersion.MAXIMUM_SUPPORTED
) -> Client:
    """Returns a client that has read the greeting."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ca)
    context.maximum_version = version
    client = Client(context=context, timeout=TIMEOUT_S)
    client.host = HOST
    client.af = socket.AF_INET
    client.sock = socket.create_connection((HOST, port), TIMEOUT_S)
    client.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if is_implicit:
        client.sock = context.wrap_socket(client.sock, server_hostname=HOST)
    client.file = client.sock.makefile("r", encoding="utf-8")
    client.welcome = client.getresp()
    return client


def connect(port: int, ca: str | Path, user: str, password: str, **options: object) -> Client:
    """Returns a client that has logged in with TLS, and encrypts its data connections."""
    client = dial(port, ca, **options)
    if not options.get("is_implicit"):
        client.auth()
        client.file.reconfigure(errors="surrogateescape")
    client.login(user, password)
    client.prot_p()
    return client
