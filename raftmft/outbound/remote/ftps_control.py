"""An FTPS control connection (RFC 4217), with explicit or implicit TLS.

ftplib frames the commands and replies. Its own ways of connecting are not used, because they resolve the host name,
do not reuse the TLS session, and have no limit on the length or duration of a reply.

Names are bytes. They pass through ftplib as Latin-1, which maps each byte to one character.
"""

from __future__ import annotations

import ftplib
import io
import re
import select
import socket
import ssl
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import NamedTuple

from raftmft.outbound import dialer
from raftmft.outbound.client_usage import missing_usage
from raftmft.outbound.ftps import parsing
from raftmft.outbound.ftps.data import DataConnection
from raftmft.outbound.proxy import ProxyError
from raftmft.outbound.remote import checks, dialing
from raftmft.outbound.remote.base import ConnectionStep, FileError, LoginRefused, OnPassed, RemoteError
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.timed_socket import TimedSocket
from raftmft.text.display import clipped

MAX_REPLY_BYTES = 256 << 10
MAX_COMMAND_BYTES = 4000
MAX_PRELIMINARY_REPLIES = 16
_SESSION_LIMIT = re.compile(
    r"(?i)(too many|number of|maximum) (allowed |concurrent |simultaneous )?(clients|connections|sessions|users)"
)
"""ProFTPD and others report this with 530, like a wrong password."""
MAX_PIPELINED_COMMANDS = 64
MAX_UNCHECKED_IDLE_S = 5.0
MAX_CHECK_S = 10.0
UNKNOWN_COMMAND = (500, 502, 504)
_NO_DATA_CONNECTION = 425
_FORBIDDEN = re.compile(rb"[\r\n\0]")
_REPLY = re.compile(r"[1-6][0-9][0-9]")


class ControlReply(NamedTuple):
    """A reply. `text` follows the code, and has a line for each line of the reply."""

    code: int
    text: str

    @property
    def is_ok(self) -> bool:
        """Whether the command has been completed."""
        return 200 <= self.code < 300

    @property
    def is_temporary(self) -> bool:
        """Whether the command was refused, but may succeed later."""
        return 400 <= self.code < 500


class TransferRefused(Exception):
    """The server refused a transfer. The control connection remains usable."""

    def __init__(self, reply: ControlReply) -> None:
        self.reply = reply


class _NoPassivePort(Exception):
    def __init__(self, text: str, *, was_offered: bool) -> None:
        super().__init__(text)
        self.was_offered = was_offered


@dataclass(slots=True)
class Dialect:
    """What has been learned about a server. It outlasts a control connection."""

    has_epsv: bool = True
    has_mlsd: bool = False
    has_mlst: bool = False
    omits_close_notify: bool = False
    needs_bare_names: bool | None = None
    """Whether it finds a file only in the working directory. None until that has been tried."""


class _Framing(ftplib.FTP):
    """Reads lines that end only at LF, and never returns a part of one."""

    def __init__(self, sock: socket.socket, stall_limit_s: float) -> None:
        super().__init__(encoding="latin-1")
        self.timed = TimedSocket(sock, stall_limit_s)
        self.sock = self.timed  # type: ignore[assignment]
        self.reader = io.BufferedReader(self.timed)

    def getline(self) -> str:
        line = self.reader.readline(self.maxline)
        if not line.endswith(b"\n"):
            raise OSError("a line of the reply is too long") if len(line) >= self.maxline else EOFError
        return line.removesuffix(b"\n").removesuffix(b"\r").decode("latin-1")

    def getmultiline(self) -> str:
        """Skips empty lines before a reply. A line such as "2200 Main Street" does not end a greeting."""
        while not (line := self.getline()).strip():
            pass
        lines = [line]
        if line[3:4] == "-":
            while lines[-1][:4].rstrip() != line[:3]:
                lines.append(self.getline())
        return "\n".join(lines)


class Control:
    """Logs in when it is created. Methods raise RemoteError, and close the connection unless that is a FileError."""

    def __init__(self, endpoint: Endpoint, trust: dialing.Trust, on_passed: OnPassed, dialect: Dialect) -> None:
        self.dialect = dialect
        self.is_closed = False
        self.step = ConnectionStep.HANDSHAKE
        """The step that an error is reported for."""
        self.is_vsftpd = False
        self.features: set[str] = set()
        self.home = b""
        self._endpoint = endpoint
        self._trust = trust
        self._used_s = time.monotonic()
        sock = dialing.dial(endpoint, on_passed)
        self._framing = _Framing(sock, endpoint.stall_limit_s)
        try:
            with self._guarded():
                self._address: str = sock.getpeername()[0]
            self._start_tls(on_passed)
            self.step = ConnectionStep.LOGIN
            self._log_in()
            self._prepare()
        except BaseException:
            self.close()
            raise
        on_passed(ConnectionStep.LOGIN, f"logged in as {endpoint.user}")

    def ask(self, verb: str, argument: bytes = b"") -> ControlReply:
        """Sends a command and returns its final reply."""
        self._send(_command(verb, argument))
        return self.final_reply()

    def ask_all(self, commands: Sequence[tuple[str, bytes]]) -> list[ControlReply]:
        """Like `ask` for each command. They are pipelined only for a server that is known to support that."""
        lines = [_command(verb, argument) for verb, argument in commands]
        window = MAX_PIPELINED_COMMANDS if self.is_vsftpd else 1
        replies: list[ControlReply] = []
        for start in range(0, len(lines), window):
            for line in (batch := lines[start : start + window]):
                self._send(line)
            replies += [self.final_reply() for _ in batch]
        return replies

    def final_reply(self, limit_s: float | None = None) -> ControlReply:
        """Returns the next reply that is not preliminary."""
        for _ in range(MAX_PRELIMINARY_REPLIES):
            if (reply := self._reply(limit_s)).code >= 200:
                return reply
        raise self.failure("the server's replies do not end; check the server's log")

    def open_data(self, verb: str, argument: bytes = b"", offset: int = 0) -> DataConnection | None:
        """Starts a transfer. Returns None if the server completed it without any data. Raises TransferRefused.

        The caller must either read the final reply, or close this connection.
        """
        command = _command(verb, argument)
        data = self._dial_data()
        try:
            if offset and (reply := self.ask("REST", b"%d" % offset)).code != 350:
                raise TransferRefused(reply)
            self._send(command)
            if (reply := self._reply()).code < 200 and self._secure(data):
                return data
            if reply.code < 200:
                data.close()
                reply = self.final_reply()
            if reply.code == _NO_DATA_CONNECTION and self.dialect.has_epsv:  # a firewall may have answered instead
                self.dialect.has_epsv = False
                data.close()
                return self.open_data(verb, argument, offset)
            self._check_data_reply(reply)
            if not reply.is_ok:
                raise TransferRefused(reply)
        except BaseException:
            data.close()
            raise
        data.close()
        return None

    @contextmanager
    def transferring(self, data: DataConnection) -> Iterator[None]:
        """Abandons the transfer, and this connection, after an exception. The caller finishes it otherwise."""
        try:
            yield
        except OSError as error:
            raise self.lost(error, "data connection") from None
        except BaseException:
            self.close()
            raise
        finally:
            if self.is_closed:
                data.close()

    def is_alive(self) -> bool:
        """Whether the server still answers. It asks only after a pause, or if the server has sent something."""
        if self.is_closed:
            return False
        poll = select.poll()
        poll.register(self._framing.timed.socket, select.POLLIN)
        if time.monotonic() - self._used_s < MAX_UNCHECKED_IDLE_S and not poll.poll(0):
            return True
        with suppress(RemoteError):
            self._send("NOOP")
            if self.final_reply(MAX_CHECK_S).code == 200:
                return True
        self.close()
        return False

    def shown(self, reply: ControlReply) -> str:
        """Returns a reply for a message, without the password."""
        text = reply.text.encode("latin-1").decode(errors="replace")
        if self._endpoint.password:
            text = text.replace(self._endpoint.password, "***")
        return clipped(f"{reply.code} {' '.join(text.split())}".rstrip(". "), 120)

    def failure(self, text: str) -> RemoteError:
        """Closes the connection, and returns the error."""
        self.close()
        return RemoteError(self.step, text)

    def lost(self, error: BaseException, what: str = "connection") -> RemoteError:
        """Like `failure`, for an error of a socket."""
        reason = dialing.reason_of(error)
        path = "the server, the proxy and its idle timeout" if self._endpoint.proxy else "the server and the network"
        advice = f"check {'the client certificate' if 'certificate' in reason else path}"
        # With TLS 1.3, a refusal of the certificate arrives after the handshake, and a reset may overtake its alert.
        if "alert unsupported certificate" in reason or (
            self.step == ConnectionStep.LOGIN and not isinstance(error, TimeoutError)
        ):
            advice = missing_usage(self._endpoint.client_certificate) or advice
        return self.failure(f"the {what} to {dialing.server_of(self._endpoint)} failed: {reason}; {advice}")

    def quit(self) -> None:
        """Ends the session without waiting for the server."""
        if not self.is_closed:
            with suppress(OSError):
                self._framing.timed.begin(0, self._endpoint.peek_limit_s)
                self._framing.putcmd("QUIT")
        self.close()

    def close(self) -> None:
        """Drops the connection."""
        self.is_closed = True
        self._framing.timed.socket.close()

    @contextmanager
    def _guarded(self) -> Iterator[None]:
        try:
            yield
        except (OSError, EOFError) as error:
            raise self.lost(error) from None

    def _send(self, line: str) -> None:
        with self._guarded():
            self._framing.timed.begin(MAX_REPLY_BYTES)
            self._framing.putcmd(line)

    def _reply(self, limit_s: float | None = None) -> ControlReply:
        with self._guarded():
            self._framing.timed.begin(MAX_REPLY_BYTES, limit_s)
            text = self._framing.getmultiline()
        self._used_s = time.monotonic()
        if not _REPLY.match(text):
            raise self.failure(f"{dialing.server_of(self._endpoint)} does not answer in FTP; check the port")
        reply = ControlReply(int(text[:3]), text[4:])
        if reply.code == 421:
            raise self.failure(
                f"the server ended the session ({self.shown(reply)}); try again later, or ask its operator"
            )
        return reply

    def _start_tls(self, on_passed: OnPassed) -> None:
        if not self._endpoint.is_implicit_tls:
            self._read_greeting()
            # Older servers know TLS only by the name SSL. The handshake still requires TLS 1.2.
            if (reply := self.ask("AUTH", b"TLS")).code != 234 and self.ask("AUTH", b"SSL").code not in (234, 334):
                raise self.failure(
                    f"the server does not offer TLS ({self.shown(reply)}), and plain FTP is never used; "
                    "ask its operator to enable FTPS"
                )
        # A new reader discards any plaintext that followed the reply.
        self._framing = _Framing(
            self._trust.secure(self._framing.timed.socket, on_passed, _connect), self._endpoint.stall_limit_s
        )
        if self._endpoint.is_implicit_tls:
            self.step = ConnectionStep.LOGIN
            self._read_greeting()

    def _read_greeting(self) -> None:
        endpoint = self._endpoint
        self._framing.timed.begin(MAX_REPLY_BYTES, endpoint.greeting_limit_s)
        with self._guarded():
            try:
                first_bytes = self._framing.reader.peek()
            except TimeoutError:
                advice = "" if endpoint.is_implicit_tls else ", and whether the server uses implicit TLS"
                raise self.failure(
                    f"{dialing.server_of(endpoint)} sends no FTP greeting; check the port{advice}"
                ) from None
        if first_bytes.startswith(dialing.SSH_GREETING):
            raise dialing.other_protocol(endpoint, first_bytes, "")
        if not (reply := self.final_reply()).is_ok:
            raise self.failure(f"the server refuses the connection ({self.shown(reply)}); ask its operator")
        self.is_vsftpd = "vsFTPd" in reply.text

    def _log_in(self) -> None:
        user = self._endpoint.user
        password = self._endpoint.password
        if not can_send(f"{user}{password}".encode(errors="surrogateescape")):
            raise self.failure("the user name or the password is too long or contains a line break; give it again")
        reply = self.ask("USER", user.encode(errors="surrogateescape"))
        if reply.code == 331:
            self._send("PASS " + password.encode(errors="surrogateescape").decode("latin-1"))
            reply = self.final_reply()
        if not reply.is_ok and _SESSION_LIMIT.search(reply.text):
            raise self.failure(
                f"the server allows no further session for {user} ({self.shown(reply)}); set the "
                "connection's --parallel, or ask its operator"
            )
        if not reply.is_ok:
            usage = missing_usage(self._endpoint.client_certificate)
            raise (RemoteError if reply.is_temporary else LoginRefused)(
                self.step,
                f"the server refused the login of {user} ({self.shown(reply)}); check the user and the "
                "password" + f"; also, {usage}" * bool(usage),
            )

    def _prepare(self) -> None:
        self.ask("PBSZ", b"0")
        if not (reply := self.ask("PROT", b"P")).is_ok:
            raise self.failure(
                f"the server does not encrypt data connections ({self.shown(reply)}); ask its operator to allow PROT P"
            )
        if (reply := self.ask("FEAT")).is_ok:
            self.features = {
                word.upper() for line in reply.text.split("\n")[1:-1] for word in line.removeprefix("211-").split()[:1]
            }
        if "UTF8" in self.features:  # IIS would use the Windows code page
            self.ask("OPTS", b"UTF8 ON")
        if not (reply := self.ask("TYPE", b"I")).is_ok:
            raise self.failure(f"the server refuses binary transfers ({self.shown(reply)}); ask its operator")
        if (reply := self.ask("PWD")).is_ok:
            self.home = parsing.directory_in(reply.text).encode("latin-1")

    def _dial_passive(self, verb: str) -> socket.socket:
        """Dials only the control connection's address. That in a reply may be private, or a third party's."""
        reply = self.ask(verb)
        if not reply.is_ok or not (port := parsing.passive_port(reply.text, is_extended=verb == "EPSV")):
            raise _NoPassivePort(
                f"the server offers no passive port ({self.shown(reply)}); ask its operator to allow passive mode",
                was_offered=False,
            )
        try:
            return dialer.reach(dialer.DialRoute([self._address], self._endpoint.proxy), self._endpoint.host, port)
        except ProxyError as error:
            raise _NoPassivePort(f"the passive port {port} cannot be reached: {error}", was_offered=True) from None
        except OSError as error:
            raise _NoPassivePort(
                f"the passive port {port} cannot be reached ({dialing.reason_of(error)}); allow the "
                "server's range of passive ports in the firewalls",
                was_offered=True,
            ) from None

    def _dial_data(self) -> DataConnection:
        """Some firewalls and servers open only the port of PASV. Once that has been needed, EPSV is not tried again."""
        problem = None
        for verb in ("EPSV", "PASV") if self.dialect.has_epsv else ("PASV",):
            try:
                sock = self._dial_passive(verb)
                break
            except _NoPassivePort as error:
                problem = problem if problem and problem.was_offered else error
        else:
            self.dialect.has_epsv = True  # PASV was no remedy, and over IPv6 it never is
            raise self.failure(str(problem))
        self.dialect.has_epsv = verb == "EPSV"
        control = self._framing.timed.socket
        assert isinstance(control, ssl.SSLSocket)
        return DataConnection(
            sock,
            self._trust.context,
            self._endpoint.host,
            control.session,
            self._endpoint.stall_limit_s,
            is_proxied=bool(self._endpoint.proxy),
        )

    def _secure(self, data: DataConnection) -> bool:
        """Returns False if the server closed the data connection first, as some do if they have nothing to send."""
        try:
            self._trust.check_fingerprint(data.shake_hands())
        except EOFError, ConnectionError:
            return False
        except OSError as error:
            raise self.lost(error, "data connection") from None
        except RemoteError:
            self.close()
            raise
        return True

    def _check_data_reply(self, reply: ControlReply) -> None:
        if reply.code in (_NO_DATA_CONNECTION, 426, 521, 522):
            raise self.failure(
                f"the data connection failed ({self.shown(reply)}); check the firewalls for the "
                "server's passive ports, and the server's log"
            )


def can_send(argument: bytes) -> bool:
    """Whether a name can be part of a command. A line break in it would begin another command."""
    return len(argument) <= MAX_COMMAND_BYTES and not _FORBIDDEN.search(argument)


def _connect(endpoint: Endpoint, on_passed: OnPassed) -> None:
    Control(endpoint, dialing.Trust(endpoint), on_passed, Dialect()).close()


def _command(verb: str, argument: bytes) -> str:
    if not can_send(argument):
        raise FileError(
            f"FTP cannot address {checks.shown(argument)}, which is too long or contains a line break; rename it"
        )
    return f"{verb} {argument.decode('latin-1')}" if argument else verb
