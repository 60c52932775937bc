"""An FTPS server in memory that imitates other products and misbehaves on request."""

from __future__ import annotations

import posixpath
import socket
import socketserver
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import trustme

from raftmft.outbound.remote.endpoint import FTPS, Endpoint

HOST = "127.0.0.1"
CA = trustme.CA()
CA_PEM = CA.cert_pem.bytes().decode()
PASSWORD = "pässword"
MODIFIED = "20010909014640"
MTIME = 1_000_000_000
Hook = Callable[["Session", str], object]


def server_context(certificate: trustme.LeafCert | None = None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    (certificate or CA.issue_cert(HOST)).configure_cert(context)
    return context


class ScriptedServer(socketserver.ThreadingTCPServer):
    """Runs inside `with`. `files` has absolute paths. A directory exists if it has a file or is in `directories`.

    `script` replaces the handling of a command by a reply, or by a function of the session and the argument.
    `style` is the format of listings: "mlsd", "unix", "dos", or "other" for one that no client knows.
    """

    def __init__(self, context: ssl.SSLContext | None = None) -> None:
        super().__init__((HOST, 0), Session)
        self.context = context or server_context()
        self.files: dict[str, bytes] = {}
        self.directories = {"/"}
        self.script: dict[str, str | Hook] = {}
        self.style = "mlsd"
        self.greeting = "220 Ready"
        self.rename_replaces = True
        self.sends_close_notify = True
        self.on_complete: Callable[[str], object] = lambda path: None
        """Is called when an upload has ended with close_notify, and after a rename."""
        self.commands: list[str] = []
        self.stored_bytes = 0
        self.sessions: list[Session] = []
        self.is_closing = False
        """Ends the sessions that `hang_up` cannot reach: those that are starting or in their TLS handshake."""
        self.endpoint = Endpoint(
            kind=FTPS, host=HOST, port=self.server_address[1], addresses=[HOST], user="u", password=PASSWORD, ca=CA_PEM
        )

    def __enter__(self) -> ScriptedServer:
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.is_closing = True
        for session in self.sessions:
            session.hang_up()
        self.server_close()

    def wait_until_idle(self) -> None:
        for session in self.sessions:
            assert session.has_ended.wait(60)

    def is_directory(self, path: str) -> bool:
        return path in self.directories or any(name.startswith(path + "/") for name in self.files)


class Session(socketserver.BaseRequestHandler):
    server: ScriptedServer

    def handle(self) -> None:
        self.has_ended = threading.Event()
        self._thread = threading.current_thread()
        self.server.sessions.append(self)
        self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.directory = "/"
        self.offset = 0
        self.renamed = ""
        self.listener = socket.create_server((HOST, 0))
        self.listener.settimeout(60)
        self.reader = self.request.makefile("rb")
        with suppress(OSError), self.listener:
            self.reply(self.server.greeting)
            while not self.server.is_closing and (line := self.reader.readline().decode().removesuffix("\r\n")):
                self.server.commands.append(line)
                verb, _, argument = line.partition(" ")
                action = self.server.script.get(verb) or getattr(type(self), f"do_{verb}", "502 Not implemented")
                if isinstance(reply := action if isinstance(action, str) else action(self, argument), str):
                    self.reply(reply)
        self.reader.close()
        self.request.close()
        self.has_ended.set()

    def reply(self, text: str) -> None:
        assert threading.current_thread() is self._thread, "an OpenSSL connection is not thread-safe; use `script`"
        self.request.sendall(text.encode() + b"\r\n")

    def hang_up(self, _: str = "") -> None:
        with suppress(OSError):
            socket.socket.shutdown(self.request, socket.SHUT_RDWR)

    def accept(self) -> ssl.SSLSocket:
        self.reply("150 Opening")
        sock = self.listener.accept()[0]
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.server.context.wrap_socket(sock, server_side=True, suppress_ragged_eofs=False)

    def send(self, content: bytes, *, is_cut: bool = False) -> str:
        with self.accept() as data:
            data.sendall(content)
            if self.server.sends_close_notify and not is_cut:
                data.unwrap()
        return "226 Done"

    def path(self, name: str) -> str:
        return posixpath.join(self.directory, name)

    do_USER = "331 Password"
    do_PBSZ = do_PROT = do_TYPE = do_NOOP = do_OPTS = "200 OK"
    do_PWD = '257 "/" is the current directory'
    do_QUIT = "221 Bye"

    def do_AUTH(self, _: str, reply: str = "234 Proceed") -> None:
        self.reply(reply)
        self.reader.close()
        self.request = self.server.context.wrap_socket(self.request, server_side=True)
        self.reader = self.request.makefile("rb")

    def do_PASS(self, password: str) -> str:
        return "230 Welcome" if password == PASSWORD else f"530 {password} is wrong"

    def do_FEAT(self, _: str) -> str:
        mlst = " MLST type*;size*;modify*;\r\n" if self.server.style == "mlsd" else ""
        return f"211-Features\r\n UTF8\r\n{mlst}211 End"

    def do_EPSV(self, _: str) -> str:
        self.listener.close()
        self.listener = socket.create_server((HOST, 0))
        self.listener.settimeout(60)
        return f"229 Passive (|||{self.listener.getsockname()[1]}|)"

    def do_CWD(self, path: str) -> str:
        if not self.server.is_directory(path):
            return "550 Failed"
        self.directory = path
        return "250 OK"

    def do_MKD(self, path: str) -> str:
        self.server.directories.add(path)
        return "257 Created"

    def do_SIZE(self, path: str) -> str:
        return f"213 {len(self.server.files[path])}" if path in self.server.files else "550 Failed"

    def do_MDTM(self, path: str) -> str:
        return f"213 {MODIFIED}.250" if path in self.server.files else "550 Failed"

    def do_MLST(self, path: str) -> str:
        if path not in self.server.files and not self.server.is_directory(path):
            return f"550 {path}: No such file or directory"
        return f"250-Listing\r\n {self._line(path, path)}\r\n250 End"

    def do_LIST(self, argument: str, *, names_only: bool = False) -> str:
        prefix = self.directory.rstrip("/") + "/"
        names = sorted({path[len(prefix) :].partition("/")[0] for path in self.server.files if path.startswith(prefix)})
        if argument or not names:
            return "450 No files found"
        lines = names if names_only else [self._line(prefix + name, name) for name in names]
        return self.send("".join(f"{line}\r\n" for line in lines).encode())

    do_MLSD = do_LIST

    def do_NLST(self, argument: str) -> str:
        return self.do_LIST(argument, names_only=True)

    def do_REST(self, offset: str) -> str:
        self.offset = int(offset)
        return "350 Restarting"

    def do_RETR(self, path: str) -> str:
        offset = self.offset
        self.offset = 0
        return self.send(self.server.files[path][offset:]) if path in self.server.files else "550 Failed"

    def do_STOR(self, path: str, *, max_bytes: int | None = None) -> str:
        files = self.server.files
        offset = self.offset
        self.offset = 0
        with self.accept() as data:
            files[path] = files.get(path, b"")[:offset]
            while piece := data.recv(1 << 16):
                self.server.stored_bytes += len(piece)
                files[path] = (files[path] + piece)[:max_bytes]
        self.server.on_complete(path)
        return "226 Done"

    def do_DELE(self, path: str) -> str:
        return "550 Failed" if self.server.files.pop(path, None) is None else "250 Deleted"

    def do_RNFR(self, path: str) -> str:
        self.renamed = path
        return "350 Ready" if path in self.server.files else "550 Failed"

    def do_RNTO(self, path: str) -> str:
        if path in self.server.files and not self.server.rename_replaces:
            return "550 Cannot create a file when that file already exists"
        self.server.files[path] = self.server.files.pop(self.renamed)
        self.server.on_complete(path)
        return "250 Renamed"

    def _line(self, path: str, name: str) -> str:
        content: Any = self.server.files.get(path)
        is_file = content is not None
        size = len(content or b"")
        return {
            "mlsd": f"Type={'file' if is_file else 'dir'};Size={size};Modify={MODIFIED}.250; {name}",
            "unix": f"{'-' if is_file else 'd'}rw-r--r--   1 owner  domain users {size:8} Sep  9  2001 {name}",
            "dos": f"09-09-01  01:46AM {f'{size:20}' if is_file else '      <DIR>         '} {name}",
            "other": f"QSYS {size} 09.09.01 *STMF {name}",
        }[self.server.style]
