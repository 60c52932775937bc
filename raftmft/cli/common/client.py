"""The client of the admin API, and the options that select a node's Unix socket (--data-dir) or URL (--admin)."""

from __future__ import annotations

import http.client
import ipaddress
import json
import os
import re
import socket
import ssl
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlencode, urlsplit

import click
from click.core import ParameterSource

from raftmft import __version__
from raftmft.cli.common.inputs import is_interactive, read_text
from raftmft.cli.common.option_groups import GroupedCommand
from raftmft.cli.common.output import output_option, without_progress
from raftmft.cli.common.suggestions import CommandGroup
from raftmft.errors import (
    CONFIRM_HEADER,
    NO_ROUTE,
    UNCONFIRMED,
    YES,
    ConfigError,
    NodeUnreachable,
    NoQuorum,
    OutcomeUnknown,
    RaftmftError,
)
from raftmft.outbound import tls
from raftmft.text.display import one_line
from raftmft.text.encodings import unquoted

TIMEOUT_S = 30.0
REMOVAL_TIMEOUT_S = 3600.0
"""A home or folder with millions of files is deleted in many steps."""
MAX_TOKEN_CHARS = 1024
_TOKEN = re.compile(r"raftmft-[0-9]{1,18}-[A-Za-z0-9_-]{43}")


class NotFound(RaftmftError):
    """The requested resource does not exist."""


class Conflict(RaftmftError):
    """The request conflicts with the current state."""


class Exists(Conflict):
    """The resource exists already."""


class NeedsConfirmation(RaftmftError):
    """The node has not made a change, because of its consequences. `review` is the node's answer."""

    def __init__(self, review: dict[str, Any]) -> None:
        consequences = " ".join(review["consequences"]) or "The configuration has changed since the preview."
        super().__init__(one_line(f"{consequences} Nothing was changed; to confirm, add --yes"))
        self.review = review


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


class Client:
    """Calls the admin API. Raises NodeUnreachable, NoQuorum, OutcomeUnknown, or RaftmftError with the node's text."""

    def __init__(
        self, data_dir: str | None, admin: str | None, token_file: str | None = None, ca_file: str | None = None
    ) -> None:
        if data_dir is None and admin is None:
            raise click.UsageError(
                "no node specified; give --data-dir or --admin, or set RAFTMFT_DATA_DIR or RAFTMFT_ADMIN."
            )
        self.data_dir = Path(data_dir).absolute() if data_dir else None
        self._socket = self.data_dir / "admin.sock" if self.data_dir else None
        self._admin = admin
        self._headers = {"content-type": "application/json"}
        self._url = None if self._socket is not None else _checked_url(admin or "")
        self._ca_file = ca_file
        if self._socket is None and token_file:
            self._headers["authorization"] = f"Bearer {_token(token_file)}"

    def get(self, path: str, timeout_s: float = TIMEOUT_S, /, **query: Any) -> Any:
        """Sends a GET request. Parameters that are None are omitted."""
        given = {key: value for key, value in query.items() if value is not None}
        return self.call("GET", path + (f"?{urlencode(given)}" if given else ""), timeout_s=timeout_s)

    @property
    def confirms_all(self) -> bool:
        """Whether --yes was given."""
        return self._headers.get(CONFIRM_HEADER) == YES

    def confirm(self, answer: str) -> None:
        """Sends YES, or the token of a preview that the user has accepted, with the following requests."""
        if not self.confirms_all:
            self._headers[CONFIRM_HEADER] = answer

    def call(
        self,
        method: str,
        path: str,
        body: dict[str, Any] | None = None,
        *,
        timeout_s: float = TIMEOUT_S,
        content: tuple[int, Iterable[bytes]] | None = None,
    ) -> Any:
        """Sends a request, and returns the decoded response. `content` is the size and pieces of a binary body.

        If the node asks for a confirmation, so does this on a terminal. Raises click.Abort if the answer is no, and
        NeedsConfirmation if nobody can answer.
        """
        while True:
            try:
                return self._send(method, path, body, timeout_s, content)
            except NeedsConfirmation as question:
                if not is_interactive():
                    raise
                with without_progress():
                    _ask(question.review, is_repeated=bool(self._headers.get(CONFIRM_HEADER)))
                self.confirm(question.review["confirmation"])

    def _send(
        self,
        method: str,
        path: str,
        body: dict[str, Any] | None,
        timeout_s: float,
        content: tuple[int, Iterable[bytes]] | None,
    ) -> Any:
        connection = self._connect(timeout_s)
        is_sent = False
        try:
            connection.connect()
            is_sent = True
            if content is None:
                connection.request(method, path, json.dumps(body) if body is not None else None, self._headers)
            else:
                with suppress(BrokenPipeError, ConnectionResetError):  # the node may have answered with an error
                    connection.request(
                        method,
                        path,
                        content[1],
                        self._headers | {"content-type": "application/octet-stream", "content-length": str(content[0])},
                    )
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
            raise RaftmftError(
                f"the server at {self.where} is not a raftmft node; give a node's admin address"
            ) from None

    def download(self, path: str, timeout_s: float) -> Iterator[bytes]:
        """Yields the pieces of a streamed response."""
        with closing(self._connect(timeout_s)) as connection:
            try:
                connection.request("GET", path, None, self._headers)
                response = connection.getresponse()
                if response.status != 200:
                    raise _error(response.status, response.read())
                while piece := response.read(1 << 20):
                    yield piece
            except http.client.IncompleteRead:
                raise RaftmftError("the node has interrupted the download; see its log and raftmft status") from None
            except (OSError, http.client.HTTPException) as error:
                raise self._unanswered(error, may_have_happened=False) from None

    def _unanswered(self, error: Exception, *, may_have_happened: bool) -> RaftmftError:
        hint = "is raftmft node running there?"
        if self.data_dir:
            with suppress(OSError, ValueError):  # DataDir.waiting_reason, which is too slow to import
                hint = f"it is waiting: {(self.data_dir / 'waiting').read_text()}"
        if isinstance(error, PermissionError):
            hint = "run this as root, or as the owner of the data directory"
        if isinstance(error, http.client.HTTPException) and self._url is not None and self._url.scheme == "http":
            hint = "if its admin port uses TLS, use https:// and --admin-ca FILE"
        if isinstance(error, ssl.SSLCertVerificationError):
            hint = "give its CA with --admin-ca FILE (a copy of keys/ca.crt), and use a host name from its certificate"
        if may_have_happened:
            return OutcomeUnknown(
                f"the node at {self.where} did not respond ({_reason(error)}), outcome unknown: "
                f"check whether the change was applied before you try again; {hint}"
            )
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
            return http.client.HTTPSConnection(url.hostname, url.port, timeout=timeout_s, context=_tls(self._ca_file))
        return http.client.HTTPConnection(url.hostname, url.port, timeout=timeout_s)


def _ask(review: dict[str, Any], *, is_repeated: bool) -> None:
    if is_repeated:
        click.echo("Nothing was changed, because the effect is no longer the one that you have confirmed.", err=True)
    for line in (*review.get("changes", ()), *review["consequences"]):
        click.echo(one_line(line), err=True)
    click.confirm("Make this change?", abort=True, err=True)


def _token(file: str) -> str:
    """Returns the only admin token in a file, even if a mail program has wrapped and quoted it.

    A token that was created with the cluster, as by `raftmft dev`, has no fixed format.
    """
    text = unquoted(_own_token(Path(file)) or read_text(file, "the token file"))
    found = set(_TOKEN.findall("".join(text.split())))
    token = found.pop() if len(found) == 1 else text.strip().removeprefix("Bearer ").strip("\"'")
    if found or len(token) > MAX_TOKEN_CHARS or not re.fullmatch(r"[!-~]+", token):
        raise ConfigError(f"{file} must contain exactly one token; create one with raftmft admin-token create")
    return token


def _own_token(file: Path) -> str:
    """Returns the content of a data directory's admin.token if that is wrapped, and otherwise ""."""
    if file.name != "admin.token" or not os.path.isfile(file) or not os.access(file, os.R_OK):
        return ""
    from raftmft.cluster import wrapping

    if wrapping.key_id_of(file) is None:
        return ""
    from raftmft.node.host.datadir import DataDir
    from raftmft.node.keys.unlocking import unlock_for_command

    unlock_for_command(DataDir(file.parent))
    return wrapping.read_key_file(file).decode(errors="replace")


def _checked_url(text: str) -> SplitResult:
    try:
        url = urlsplit(text)
        wrong = url.scheme not in ("http", "https") or not url.hostname or url.port == 0
    except ValueError:
        wrong = True
    if wrong:
        raise click.UsageError(f"--admin must be a URL like http://127.0.0.1:7480 or https://HOST:7480, not {text!r}.")
    if url.scheme == "http" and not _is_loopback(url.hostname or ""):
        raise click.UsageError(f"{text} would send the token unencrypted; use https:// and --admin-ca FILE.")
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
        context = tls.client_context(read_text(ca_file), minimum_version=ssl.TLSVersion.TLSv1_3)
    except ValueError:
        raise ConfigError(f"{ca_file} is not a PEM certificate; give a copy of a member's keys/ca.crt") from None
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
    except ValueError, KeyError, TypeError:
        text = " ".join(data.decode(errors="replace").split())[:400] or f"HTTP status {status}"
        code = ""
    if code == UNCONFIRMED:
        return NeedsConfirmation(table)
    if code == "exists":
        return Exists(text)
    if code == "no_quorum":
        return NoQuorum(text)
    if code == "unknown":
        return OutcomeUnknown(text)
    if status == 404 and text.startswith(NO_ROUTE):
        return NotFound(f"{text}; if this node runs an older version, use an upgraded node")
    return {404: NotFound, 409: Conflict}.get(status, RaftmftError)(text)


def _require_same_version(client: Client) -> None:
    version = client.get("/api/v1/version")["version"]
    if version != __version__:
        raise RaftmftError(
            f"the node at {client.where} runs raftmft {version}, whose answer {__version__} cannot read; use the "
            f"command of {version}, and check whether a change was applied before you try again"
        )


class NodeCommand(GroupedCommand):
    """A command that calls a node. It has -o and the node's options, and its function gets `client` and `output`."""

    needs_node = True

    def __init__(self, *args: Any, more_formats: tuple[str, ...] = (), **settings: Any) -> None:
        super().__init__(*args, **settings)
        self.params += [
            click.Option(
                ["--data-dir"],
                envvar="RAFTMFT_DATA_DIR",
                type=click.Path(readable=False),
                help="Connect to the local node that uses this data directory.  [env: RAFTMFT_DATA_DIR]",
            ),
            click.Option(
                ["--admin"],
                envvar="RAFTMFT_ADMIN",
                metavar="URL",
                help="Connect to the node at this admin URL instead.  [env: RAFTMFT_ADMIN]",
            ),
            click.Option(
                ["--admin-token-file"],
                envvar="RAFTMFT_ADMIN_TOKEN_FILE",
                type=click.Path(),
                help="File with the admin token for --admin.  [env: RAFTMFT_ADMIN_TOKEN_FILE]",
            ),
            click.Option(
                ["--admin-ca"],
                envvar="RAFTMFT_ADMIN_CA",
                type=click.Path(),
                help="CA certificate for an https:// URL: a copy of a member's keys/ca.crt, or your own CA. "
                "Without it, the system's CAs are trusted.  [env: RAFTMFT_ADMIN_CA]",
            ),
        ]
        self.headings["Connection to a node"] = "--data-dir --admin --admin-token-file --admin-ca"
        output_option(self, more_formats)

    def invoke(self, ctx: click.Context) -> Any:
        """Runs the command's function."""
        ctx.invoke(self.prepare, ctx)  # through the context, so that a usage error names this command
        try:
            return super().invoke(ctx)
        except KeyError:  # the answers of another version may lack a field
            if (client := ctx.params.get("client")) is not None:
                _require_same_version(client)
            raise

    def prepare(self, ctx: click.Context) -> None:
        """Replaces the values of this class's options in `ctx.params` by the arguments of the function."""
        data_dir = ctx.params.pop("data_dir")
        admin = ctx.params.pop("admin")
        token_file = ctx.params.pop("admin_token_file")
        ca_file = ctx.params.pop("admin_ca")
        # The command line takes precedence over the environment.
        if data_dir is not None and admin is not None:
            typed = {
                name for name in ("data_dir", "admin") if ctx.get_parameter_source(name) == ParameterSource.COMMANDLINE
            }
            if len(typed) == 2:
                raise click.UsageError("give --data-dir or --admin, not both")
            if "admin" in typed:
                data_dir = None
        named = self.needs_node or data_dir is not None or admin is not None
        ctx.params["client"] = Client(data_dir, admin, token_file, ca_file) if named else None


class ConfirmedCommand(NodeCommand):
    """A command whose change may need a confirmation. It also has --yes."""

    def __init__(self, *args: Any, **settings: Any) -> None:
        super().__init__(*args, **settings)
        self.params.append(click.Option(["--yes"], is_flag=True, help="Confirm the consequences without being asked."))

    def prepare(self, ctx: click.Context) -> None:
        """Also passes --yes on to the client."""
        super().prepare(ctx)
        if ctx.params.pop("yes"):
            ctx.params["client"].confirm(YES)


class OptionalNodeCommand(NodeCommand):
    """A command that also works without a node. Its `client` is None if none is specified."""

    needs_node = False


class NodeGroup(CommandGroup):
    """A group whose commands, and those of its subgroups, are of the class NodeCommand unless they name another."""

    command_class = NodeCommand
