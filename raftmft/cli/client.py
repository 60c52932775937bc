"""How commands reach a running node: its Unix socket (--data-dir) or admin URL (--admin), and the options for it."""

from __future__ import annotations

import functools
import http.client
import ipaddress
import json
import re
import socket
import ssl
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlencode, urlsplit

import click
from click.core import ParameterSource

from raftmft.cli.people import read_text
from raftmft.errors import ConfigError, NodeUnreachable, NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.outbound import tls
from raftmft.text.encodings import unquoted

TIMEOUT_S = 30.0
REMOVAL_TIMEOUT_S = 3600.0
"""A home or folder with millions of files is deleted in many steps."""
MAX_TOKEN_CHARS = 1024
_TOKEN = re.compile(r"raftmft-[0-9]{1,18}-[A-Za-z0-9_-]{43}")


class NotFound(RaftmftError):
    """The thing asked for is not there."""


class Conflict(RaftmftError):
    """It cannot be done as things stand."""


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


class Client:
    """Calls of the admin API. Raises NodeUnreachable, NoQuorum, OutcomeUnknown, RaftmftError with the node's line."""

    def __init__(self, data_dir: str | None, admin: str | None, token_file: str | None = None,
                 ca_file: str | None = None) -> None:
        if data_dir is None and admin is None:
            raise click.UsageError("which node? Give --data-dir or --admin, or set RAFTMFT_DATA_DIR or RAFTMFT_ADMIN.")
        self.data_dir = Path(data_dir).absolute() if data_dir else None
        self._socket = self.data_dir / "admin.sock" if self.data_dir else None
        self._admin, self._headers = admin, {"content-type": "application/json"}
        self._url = None if self._socket is not None else _checked_url(admin or "")
        self._ca_file = ca_file
        if self._socket is None and token_file:
            self._headers["authorization"] = f"Bearer {_token(token_file)}"

    def get(self, path: str, /, **query: Any) -> Any:
        """GET; parameters that are None are left out."""
        given = {key: value for key, value in query.items() if value is not None}
        return self.call("GET", path + (f"?{urlencode(given)}" if given else ""))

    def call(self, method: str, path: str, body: dict[str, Any] | None = None, *, timeout_s: float = TIMEOUT_S) -> Any:
        """One request; the decoded JSON answer."""
        connection, is_sent = self._connect(timeout_s), False
        try:
            connection.connect()
            is_sent = True
            connection.request(method, path, json.dumps(body) if body is not None else None, self._headers)
            response = connection.getresponse()
            data = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise self._unanswered(error, may_have_happened=is_sent and method != "GET") from None
        finally:
            connection.close()
        if response.status != 200:
            raise _error(response.status, data)
        if not path.startswith("/api/"):
            return data.decode(errors="replace")
        try:
            return json.loads(data)
        except ValueError:
            raise RaftmftError(f"what answers at {self.where} is no raftmft node; give its admin address") from None

    def _unanswered(self, error: Exception, *, may_have_happened: bool) -> RaftmftError:
        hint = "is raftmft node running there?"
        if isinstance(error, PermissionError):
            hint = "run this as root, or as the owner of the data directory"
        if isinstance(error, http.client.HTTPException) and self._url is not None and self._url.scheme == "http":
            hint = "if its admin port speaks TLS, use https:// and --admin-ca FILE"
        if isinstance(error, ssl.SSLCertVerificationError):
            hint = "give its authority by --admin-ca FILE (a copy of keys/ca.crt), and a name that its certificate has"
        if may_have_happened:
            return OutcomeUnknown(f"the node at {self.where} gave no answer ({_reason(error)}), outcome unknown: look "
                                  f"whether it was done before you try again; {hint}")
        return NodeUnreachable(f"no node answers at {self.where} ({_reason(error)}); {hint}")

    @property
    def where(self) -> str:
        """The socket or URL, for messages."""
        return str(self._socket or self._admin)

    def _connect(self, timeout_s: float) -> http.client.HTTPConnection:
        if self._socket is not None:
            return _UnixConnection(self._socket, timeout_s)
        url = self._url
        assert url is not None and url.hostname is not None
        if url.scheme == "https":
            return http.client.HTTPSConnection(url.hostname, url.port, timeout=timeout_s,
                                               context=_tls(self._ca_file))
        return http.client.HTTPConnection(url.hostname, url.port, timeout=timeout_s)


def _token(file: str) -> str:
    """The one admin token in a file, even if a mail program folded and quoted it. A node's own token has no shape."""
    text = unquoted(read_text(file, "the token file", other="cp1252"))
    found = set(_TOKEN.findall("".join(text.split())))
    token = found.pop() if len(found) == 1 else text.strip().removeprefix("Bearer ").strip("\"'")
    if found or len(token) > MAX_TOKEN_CHARS or not re.fullmatch(r"[!-~]+", token):
        raise ConfigError(f"{file} holds no token, or several; make one with raftmft admin-token create")
    return token


def _checked_url(text: str) -> SplitResult:
    try:
        url = urlsplit(text)
        wrong = url.scheme not in ("http", "https") or not url.hostname or url.port == 0
    except ValueError:
        wrong = True
    if wrong:
        raise click.UsageError(f"--admin must be a URL like http://127.0.0.1:7480 or https://HOST:7480, not {text!r}.")
    if url.scheme == "http" and not _is_loopback(url.hostname or ""):
        raise click.UsageError(f"{text} would send the token in the clear; use https:// and --admin-ca FILE.")
    return url


def _is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or ipaddress.ip_address(host.partition("%")[0]).is_loopback
    except ValueError:
        return False


def _tls(ca_file: str | None) -> ssl.SSLContext:
    """Trusts the CAs in this file, or the system's. The host name is checked unless the file has only a cluster's own
    CA, which signs only for members, any of which may answer.
    """
    if not ca_file:
        return tls.client_context(minimum_version=ssl.TLSVersion.TLSv1_3)
    try:
        context = tls.client_context(read_text(ca_file, other="cp1252"),
                                              minimum_version=ssl.TLSVersion.TLSv1_3)
    except ValueError:
        raise ConfigError(f"{ca_file} is no certificate (PEM); give a copy of a member's keys/ca.crt") from None
    subjects: list[Any] = [authority["subject"] for authority in context.get_ca_certs()]
    is_cluster_ca = [bool(subject) and subject[0][0][1].startswith("raftmft CA ") for subject in subjects]
    context.check_hostname = not (is_cluster_ca and all(is_cluster_ca))
    return context


def _reason(error: Exception) -> str:
    text = getattr(error, "strerror", None) or str(error) or type(error).__name__
    return " ".join(text.split())[:200]


def _error(status: int, data: bytes) -> RaftmftError:
    try:
        table = json.loads(data)
        text, code = str(table["error"]), str(table["code"])
    except (ValueError, KeyError, TypeError):
        text, code = " ".join(data.decode(errors="replace").split())[:200] or f"HTTP status {status}", ""
    if code == "no_quorum":
        return NoQuorum(text)
    if code == "unknown":
        return OutcomeUnknown(text)
    return {404: NotFound, 409: Conflict}.get(status, RaftmftError)(text)


def output_option(command: Any) -> Any:
    """Adds -o to a command that asks no node."""
    return click.option("-o", "--output", type=click.Choice(["table", "json"]), default="table", show_default=True)(
        command)


def node_options(command: Any = None, *, required: bool = True) -> Any:
    """Adds --data-dir, --admin, --admin-token-file, --admin-ca and -o to a command; it gets `client` and `output`.

    Unless `required`, the client is None when no node is named.
    """
    if command is None:
        return functools.partial(node_options, required=required)

    @click.option("--data-dir", envvar="RAFTMFT_DATA_DIR", type=click.Path(readable=False),
                  help="Data directory of a running node.")
    @click.option("--admin", envvar="RAFTMFT_ADMIN", help="Admin URL of a running node.")
    @click.option("--admin-token-file", envvar="RAFTMFT_ADMIN_TOKEN_FILE", type=click.Path(),
                  help="File with the token for --admin.")
    @click.option("--admin-ca", envvar="RAFTMFT_ADMIN_CA", type=click.Path(),
                  help="For --admin https://...: a copy of keys/ca.crt, or your site's authority.")
    @output_option
    @functools.wraps(command)
    @click.pass_context
    def wrapped(context: click.Context, data_dir: str | None, admin: str | None, admin_token_file: str | None,
                admin_ca: str | None, output: str, **rest: Any) -> Any:
        # What is typed counts more than what the environment says.
        if data_dir is not None and admin is not None:
            typed = {name for name in ("data_dir", "admin")
                     if context.get_parameter_source(name) == ParameterSource.COMMANDLINE}
            if len(typed) == 2:
                raise click.UsageError("give --data-dir or --admin, not both")
            if "admin" in typed:
                data_dir = None
        named = required or data_dir is not None or admin is not None
        client = Client(data_dir, admin, admin_token_file, admin_ca) if named else None
        return command(client=client, output=output, **rest)

    return wrapped
