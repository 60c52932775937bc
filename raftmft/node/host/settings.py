"""The settings of one host, parsed once from raftmft.toml into an immutable value.

Everything that is not specific to a host is a cluster option in the replicated state. `Settings` is the only
definition: the pydantic model (node/config/common/model.py) and the reference page are derived from it. An unknown
key, a wrong type or a contradiction raises a one-line ConfigError that names the file and the key.
"""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import MISSING, asdict, field, fields
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.node.config.common.spelling import flag_of
from raftmft.node.host.cpu_limits import memory_limit_bytes, usable_cores
from raftmft.outbound import proxy
from raftmft.text import bypass, passive, secret_sources
from raftmft.text.addresses import host_of, is_web_address
from raftmft.text.encodings import text_of_bytes

if TYPE_CHECKING:
    from raftmft.node.config.common.model import Resource

FILE_NAME = "raftmft.toml"
MIB = 1 << 20
COMMAND_USER = "raftmft-command"
MEMORY_PER_WORKER_BYTES = 256 << 20
MAX_PORT = 65535
MAX_CERTIFICATE_NAMES = 100
MEMBER = "{member}"


def _setting(description: str, default: Any = MISSING, **constraints: Any) -> Any:
    return field(default=default, metadata={"description": description, **constraints})


def _integer(description: str, default: int, low: int, high: int) -> Any:
    return _setting(description, default, ge=low, le=high)


def _parsed(description: str, read: Callable[[str], Any], default: Any) -> Any:
    return _setting(description, default, read=lambda value: read(value) if isinstance(value, str) else value)


def _text(description: str, default: str, is_valid: Callable[[str], bool], expected: str) -> Any:
    def read(text: str) -> str:
        if text != default and not is_valid(text):
            raise ValueError(f"it must be {expected}")
        return text

    return _parsed(description, read, default)


def _full_paths(value: Any) -> tuple[str, ...]:
    if type(value) is not list or not all(type(path) is str and path.startswith("/") for path in value):
        raise ValueError('it must be a list of absolute paths, like ["/usr/local/bin/import"]')
    return tuple(value)


def _roots(value: Any) -> tuple[str, ...]:
    if type(value) is not list or not all(type(path) is str and path.startswith("/") for path in value):
        raise ValueError('it must be a list of absolute paths, like ["/mnt/nas"]')
    roots = [[name for name in path.split("/") if name not in ("", ".")] for path in value]
    if any(not names or ".." in names for names in roots) or "\0" in "".join(value):
        raise ValueError('it must list mount points like "/mnt/nas", without .., and not "/"')
    return tuple("/" + "/".join(names) for names in roots)


def _certificate_names(value: Any) -> tuple[str, ...]:
    if type(value) is not list or not all(type(name) is str for name in value):
        raise ValueError('it must be a list of DNS names and IP addresses, like ["files.example", "203.0.113.7"]')
    if len(value) > MAX_CERTIFICATE_NAMES:
        raise ValueError(f"it has {len(value)} names; give at most {MAX_CERTIFICATE_NAMES}")
    for name in value:
        if not _is_host(name.replace(MEMBER, "member")):
            raise ValueError(f"{name[:64]!a} is not a DNS name or IP address; omit any scheme, port or wildcard")
    return tuple(value)


def _is_host(text: str) -> bool:
    try:
        return bool(host_of(text)) and not set(text) & set("[%")
    except ConfigError:
        return False


def _proxy(text: str) -> str:
    if (parsed := proxy.parse(text)) and parsed.password:
        raise ValueError("it contains a password; omit that, and put it into the file that proxy_password_file names")
    return text.strip()


def _bypass(value: Any) -> tuple[str, ...]:
    if type(value) is not list or not all(type(entry) is str and bypass.entry_of(entry) for entry in value):
        raise ValueError('it must be a list of DNS names and networks, like ["corp.example", "10.0.0.0/8"]')
    return tuple(value)


def _secret_source(text: str) -> str:
    if text:
        secret_sources.source_of(text)
    return text


def _advertised(value: Any) -> Any:
    text = ", ".join(value) if type(value) is list and all(type(item) is str for item in value) else value
    if isinstance(text, str):
        passive.advertised_of(text)
    return text


@immutable
class Settings:
    """The contents of raftmft.toml. Each field's metadata has a `description`, in Markdown, for the manual."""

    name: str = _setting("The name of this member, as shown by `raftmft status`.", min_length=1)
    advertise: str = _setting("The IP address or DNS name at which the other members reach this host.", min_length=1)
    listen: str = _setting(
        "The local address to which the ports for clients and members are bound. If the key is absent, it is "
        "`127.0.0.1`. Unless `--listen` is given, `raftmft init` and `raftmft join` write `0.0.0.0`, or `::` if "
        "the host or `advertise` has only IPv6. Loopback, link-local and 464XLAT addresses, and the default bridges of "
        "Docker, Podman, libvirt and LXC, do not count as IPv4. An IPv4 address in `advertise` always selects "
        "`0.0.0.0`. `::` also accepts IPv4, even with `net.ipv6.bindv6only`.",
        "127.0.0.1",
    )
    sftp_port: int = _integer("The TCP port for SFTP and scp clients.", 2222, 1, MAX_PORT)
    peer_port: int = _integer(
        "The TCP port for traffic between members: Raft, replication, relayed clients and joining.", 7400, 1, MAX_PORT
    )
    gossip_port: int = _integer(
        "The UDP port on which members exchange their liveness and load. It may have the same number as `peer_port`.",
        7400,
        1,
        MAX_PORT,
    )
    admin_listen: str = _setting(
        "The local address to which the admin port is bound. The port uses TLS unless this is a loopback address and "
        "`admin_certificate` is empty. On a host without `127.0.0.1`, `raftmft init` and `raftmft join` write `::1`.",
        "127.0.0.1",
    )
    admin_port: int = _integer(
        "The TCP port for the admin API, the panel, metrics and health checks.", 7480, 1, MAX_PORT
    )
    workers: int = _integer(
        "The number of worker processes that serve client sessions. With 0, the node starts one for each CPU core "
        "that it may use under its CPU quota, but at most one per 256 MiB of its memory limit.",
        0,
        0,
        256,
    )
    segment_mib: int = _integer(
        "The size of a segment, in MiB. Segments are the files in which a node stores chunks.", 256, 8, 4096
    )
    drain_timeout_s: int = _integer(
        "How many seconds open sessions get to finish when the node is stopped with SIGTERM or SIGINT.", 20, 0, 3600
    )
    log_level: Literal["debug", "info", "warning", "error"] = _parsed(
        "The lowest severity that is logged.", str.lower, "info"
    )
    log_format: Literal["text", "json"] = _parsed(
        "Whether each log line is plain text or a JSON object.", str.lower, "text"
    )
    log_file: str = _setting(
        "The file to which the node and its workers log. A relative path starts at the data directory. SIGHUP reopens "
        "the file. If empty, they log to standard error.",
        "",
    )
    zone: str = _text(
        "The rack or site that this host reports when it joins the cluster. To change the zone of an existing member, "
        "use `raftmft member set-zone`.",
        "",
        lambda text: not user_name_problem(text),
        NAME_RULE,
    )
    heal: bool = _parsed(
        "Whether the node automatically rejoins the cluster with a new identity if its Raft log is lost or damaged, "
        "or its state differs from the majority's. With `false`, it exits and reports the damage.",
        flag_of,
        True,
    )
    enforce_zone: bool = _parsed(
        "Whether `zone`, unless it is empty, replaces the member's zone at each start.", flag_of, False
    )
    admin_url: str = _text(
        "The URL at which browsers reach the admin port, without a path, for example `https://files.example:7480`. If "
        "empty, it is derived from this host's own address.",
        "",
        lambda text: is_web_address(text, has_path=False),
        'a URL like "https://files.example:7480", without a path',
    )
    admin_certificate: str = _setting(
        "A PEM or DER file with your own TLS certificate for the admin port. A relative path starts at the data "
        "directory. Changes to the file take effect within 5 seconds. If empty, the cluster's certificate authority "
        "issues the certificate.",
        "",
    )
    admin_key: str = _setting(
        "A PEM or DER file with the private key of `admin_certificate`. A relative path starts at the data directory. "
        "If empty, the key is read from the certificate file.",
        "",
    )
    traces_endpoint: str = _text(
        "The URL of an OpenTelemetry collector (OTLP over HTTP), for example `http://127.0.0.1:4318`. It requires the "
        "`traces` extra. If empty, tracing is off.",
        "",
        is_web_address,
        'a URL like "http://127.0.0.1:4318"',
    )
    stop_notice_s: int = _integer(
        "How many seconds a stopping node keeps its ports for clients open while `/servingz` already fails, so "
        "that load balancers can notice the stop. `drain_timeout_s` starts afterwards.",
        0,
        0,
        600,
    )
    commands: tuple[str, ...] = _setting(
        "The absolute paths of the programs that rules may run on this host, or that print S3 credentials. A path that "
        "ends with `/` allows every program directly in that directory.",
        (),
        read=_full_paths,
    )
    command_user: str = _text(
        "The name or numeric ID of the system user that runs the programs in `commands`.",
        COMMAND_USER,
        lambda text: not user_name_problem(text),
        "the name or number of a system user",
    )
    directories: tuple[str, ...] = _setting(
        "The mount points in and below which connections may read and write on this host. Each needs a file "
        "`.raftmft-mount`.",
        (),
        read=_roots,
    )
    https_port: int = _integer(
        "The TCP port for the web client, links and the file API. With 0, this host does not serve HTTPS.",
        0,
        0,
        MAX_PORT,
    )
    https_certificate: str = _setting(
        "A PEM or DER file with your own TLS certificate for HTTPS and FTPS, and its intermediate certificates. A "
        "relative path starts at the data directory. Changes to the file take effect within 5 seconds. If empty, the "
        "cluster issues the certificate.",
        "",
    )
    https_key: str = _setting(
        "A PEM or DER file with the private key of `https_certificate`. A relative path starts at the data directory. "
        "If empty, the key is read from the certificate file.",
        "",
    )
    https_rsa_certificate: str = _setting(
        "Like `https_certificate`, a second certificate with an RSA key and the same names. Only clients that cannot "
        "use the first one get it.",
        "",
    )
    https_rsa_key: str = _setting("Like `https_key`, for `https_rsa_certificate`.", "")
    ftp_port: int = _integer(
        "The TCP port for FTPS with explicit TLS (`AUTH TLS`), usually 21. With 0, it is off.", 0, 0, MAX_PORT
    )
    ftp_implicit_port: int = _integer(
        "The TCP port for FTPS with implicit TLS, usually 990. With 0, it is off.", 0, 0, MAX_PORT
    )
    ftp_passive_ports: str = _parsed(
        "The range of TCP ports for FTP's data connections. Clients must be able to reach all of them. Nodes behind "
        "the same public address need separate ranges.",
        lambda text: passive.port_range_text(passive.port_range_of(text)),
        passive.DEFAULT_PORTS,
    )
    ftp_advertise: str = _setting(
        "The IPv4 address or DNS name that the reply to `PASV` gives to clients. It may be a list with an entry for "
        "each client network, like `203.0.113.7, 10.0.0.0/8=auto`. If empty, and for `auto`, it is the address that "
        "the client has dialed.",
        "",
        read=_advertised,
    )
    certificate_names: tuple[str, ...] = _setting(
        "More DNS names and IP addresses for the admin, HTTPS and FTPS certificates that the cluster issues. "
        "`{member}` in a name stands for each member's name. Use the same list on all hosts, because members relay "
        "HTTPS and FTPS only to those with the same names.",
        (),
        read=_certificate_names,
    )
    proxy: str = _parsed(
        "The proxy for connections, backup targets and HTTP requests, as `http://[USER@]HOST:PORT` or "
        "`socks5://[USER@]HOST:PORT`. If empty, they are direct.",
        _proxy,
        "",
    )
    proxy_password_file: str = _text(
        "The absolute path of a file with the password of the proxy's user. It is read for each use.",
        "",
        os.path.isabs,
        "an absolute path",
    )
    proxy_bypass: tuple[str, ...] = _setting(
        "The destinations that are reached without the proxy: DNS names with their subdomains, IP addresses and "
        "networks.",
        (),
        read=_bypass,
    )
    wrap_secret: str = _parsed(
        "The source of the secret that wraps the key files in the data directory: `credential:NAME` for a systemd "
        "credential, `file:/PATH`, or `program:/PATH ARGUMENTS`. If empty, they are not encrypted.",
        _secret_source,
        "",
    )
    old_wrap_secret: str = _parsed(
        "The former value of `wrap_secret`, for the one start that changes the secret or unwraps the key files.",
        _secret_source,
        "",
    )

    def certificate_hosts(self, members: Iterable[str] = ()) -> list[str]:
        """Returns `certificate_names` for this member and the given ones, except what their names make invalid."""
        hosts = (name.replace(MEMBER, member) for member in (self.name, *members) for name in self.certificate_names)
        return list(filter(_is_host, dict.fromkeys(hosts)))

    @property
    def has_ftp(self) -> bool:
        """Whether an FTP port is configured."""
        return bool(self.ftp_port or self.ftp_implicit_port)

    @property
    def tcp_ports(self) -> dict[str, int]:
        """The configured TCP ports by their keys, without the passive range."""
        keys = ("sftp_port", "peer_port", "admin_port", "https_port", "ftp_port", "ftp_implicit_port")
        return {key: getattr(self, key) for key in keys if getattr(self, key)}

    @property
    def for_clients(self) -> dict[str, str]:
        """The member's name, and the settings that decide how clients and rules can use this host, as text."""
        keys = [
            "name",
            "listen",
            "sftp_port",
            "https_port",
            "ftp_port",
            "ftp_implicit_port",
            "https_certificate",
            "https_rsa_certificate",
            "admin_listen",
            "admin_port",
            "admin_url",
            "admin_certificate",
        ]
        keys += ["proxy"] if self.proxy else []
        keys += ["ftp_passive_ports", "ftp_advertise"] if self.has_ftp else []
        lists = {key: ", ".join(getattr(self, key)) for key in ("commands", "directories", "certificate_names")}
        return {key: str(getattr(self, key)) for key in keys} | lists

    @property
    def passive_ports(self) -> range:
        """The ports for FTP's data connections."""
        return passive.port_range_of(self.ftp_passive_ports)

    @property
    def worker_count(self) -> int:
        """The number of workers that this node runs."""
        if self.workers:
            return self.workers
        if limit_bytes := memory_limit_bytes():
            return max(1, min(usable_cores(), limit_bytes // MEMORY_PER_WORKER_BYTES))
        return usable_cores()

    @property
    def segment_bytes(self) -> int:
        """The size of one chunk segment."""
        return self.segment_mib * MIB


_LATER = (
    "zone",
    "heal",
    "admin_url",
    "admin_certificate",
    "admin_key",
    "traces_endpoint",
    "stop_notice_s",
    "commands",
    "command_user",
    "https_port",
    "https_certificate",
    "https_key",
    "ftp_port",
    "ftp_implicit_port",
    "ftp_passive_ports",
    "ftp_advertise",
    "https_rsa_certificate",
    "https_rsa_key",
    "certificate_names",
    "proxy",
    "proxy_password_file",
    "proxy_bypass",
    "directories",
    "enforce_zone",
    "wrap_secret",
    "old_wrap_secret",
)
"""These keys are omitted from the file while they have their defaults. A new key belongs here, because the
previous release rejects unknown keys.
"""


def parse(text: str, where: str) -> Settings:
    """Parses TOML text. `where` names the file in error messages. Raises ConfigError."""
    try:
        table = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        if "\u00a0" in text:  # A no-break space looks like a space, but TOML allows it only inside a value.
            return parse(text.replace("\u00a0", " "), where)
        raise ConfigError(f"{where} is not valid TOML: {error}") from None
    try:
        settings = Settings(**_model().read(table))
        _check_together(settings)
    except ValueError as error:
        raise ConfigError(f"{where}: {error}") from None
    return settings


@cache
def _model() -> type[Resource]:
    """Imports pydantic only now: many commands import this module without ever parsing a file."""
    from raftmft.node.config.common.model import model_of

    model = model_of(Settings)
    model.unknown = "unknown key"
    model.between = ".."
    return model


def _check_together(settings: Settings) -> None:
    if settings.admin_key and not settings.admin_certificate:
        raise ValueError('admin_key is set without a certificate; add admin_certificate = "..."')
    if settings.https_rsa_key and not settings.https_rsa_certificate:
        raise ValueError('https_rsa_key is set without a certificate; add https_rsa_certificate = "..."')
    if settings.https_rsa_certificate and not settings.https_certificate:
        raise ValueError("https_rsa_certificate is for a second certificate; set https_certificate for the first one")
    if settings.https_key and not settings.https_certificate:
        raise ValueError('https_key is set without a certificate; add https_certificate = "..."')
    if bool(settings.proxy_password_file) != ("@" in settings.proxy):
        raise ValueError(
            "the proxy's user and proxy_password_file belong together; give both, as in "
            "http://USER@HOST:PORT, or neither"
        )
    taken: dict[int, str] = {}
    for key, port in settings.tcp_ports.items():  # the gossip port is UDP and may equal another
        if port in taken:
            raise ValueError(f"{key} and {taken[port]} are both {port}; choose different ports")
        if settings.has_ftp and port in settings.passive_ports:
            raise ValueError(
                f"{key} {port} is within ftp_passive_ports {settings.ftp_passive_ports}; choose a range "
                "that contains no other port"
            )
        taken[port] = key


def load(data_dir: Path) -> Settings:
    """Reads the settings of a data directory. Raises ConfigError."""
    path = data_dir / FILE_NAME
    try:
        return parse(text_of_bytes(path.read_bytes()), str(path))
    except FileNotFoundError:
        raise ConfigError(
            f"{data_dir} contains no {FILE_NAME}; create a node there with raftmft init or raftmft dev"
        ) from None
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from None


def render(settings: Settings) -> str:
    """Returns TOML text that `parse` reads back as an equal value."""
    lines = ["# Settings of this host, read when the node starts. For cluster-wide options, use raftmft config."]
    for f in fields(Settings):
        value = getattr(settings, f.name)
        if f.name in _LATER and value == f.default:
            continue
        lines.append(f"{f.name} = {_toml(value)}")
    return "\n".join(lines) + "\n"


def render_over(data_dir: Path, settings: Settings) -> str:
    """Like `render`, but changes only the differing values in the directory's file, so that its comments stay.

    If the file is missing, invalid or cannot be edited line by line, the result is that of `render`.
    """
    with suppress(OSError, ValueError, ConfigError):
        text = text_of_bytes((data_dir / FILE_NAME).read_bytes())
        stored = parse(text, FILE_NAME)
        for name, value in asdict(settings).items():
            if value != getattr(stored, name):
                line = f"{name} = {_toml(value)}"
                old = re.search(rf"^[ \t]*{name}[ \t]*=[^#\n]*[^#\s]", text, re.MULTILINE)
                text = text[: old.start()] + line + text[old.end() :] if old else f"{text.rstrip()}\n{line}\n"
        if parse(text, FILE_NAME) == settings:
            return text
    return render(settings)


def _toml(value: int | str | tuple[str, ...]) -> str:
    if isinstance(value, tuple):
        return f"[{', '.join(map(_toml, value))}]"
    return str(value).lower() if isinstance(value, int) else f'"{_escape(value)}"'


def _escape(value: str) -> str:
    return "".join(f"\\u{ord(c):04x}" if c in '"\\' or ord(c) < 32 or ord(c) == 127 else c for c in value)
