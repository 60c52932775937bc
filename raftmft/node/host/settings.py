"""Settings of one host: D/raftmft.toml, parsed once into a frozen value. All else is cluster-wide, in Raft.

Unknown keys, wrong types and contradictions are a ConfigError of one line that names the file and the key.
"""

from __future__ import annotations

import os
import tomllib
from dataclasses import dataclass, fields
from pathlib import Path

from raftmft.core.addresses import is_web_address
from raftmft.core.errors import ConfigError
from raftmft.core.names import NAME_RULE, clipped, user_name_problem
from raftmft.core.texts import text_of_bytes

FILE_NAME = "raftmft.toml"
MIB = 1 << 20
COMMAND_USER = "raftmft-command"


@dataclass(frozen=True, slots=True)
class Settings:
    """What stands in raftmft.toml. `listen` is the address the SFTP, peer and gossip ports are bound to; the admin
    port is bound to `admin_listen`, loopback by default. workers = 0 means one for each core. log_file = ""
    means standard error; a relative path is below the data directory. `zone` is where the host is as it joins: later
    the member list has the say (raftmft member set-zone). heal: whether this member, found damaged, has itself admitted
    anew. admin_url: where browsers find the admin port, if not at this host's own address. stop_notice_s: how long
    the SFTP port stays open at a stop, for balancers to see /servingz fail. commands: the programs that rules may run
    here, as command_user; a path that ends by a slash allows all in that directory.
    """

    name: str
    advertise: str
    listen: str = "127.0.0.1"
    sftp_port: int = 2222
    peer_port: int = 7400
    gossip_port: int = 7400
    admin_listen: str = "127.0.0.1"
    admin_port: int = 7480
    workers: int = 0
    segment_mib: int = 256
    drain_timeout_s: int = 20
    log_level: str = "info"
    log_format: str = "text"
    log_file: str = ""
    zone: str = ""
    heal: bool = True
    admin_url: str = ""
    admin_certificate: str = ""
    admin_key: str = ""
    traces_endpoint: str = ""
    stop_notice_s: int = 0
    commands: tuple[str, ...] = ()
    command_user: str = COMMAND_USER

    @property
    def worker_count(self) -> int:
        """How many session workers this node runs."""
        return self.workers or max(1, len(os.sched_getaffinity(0)))

    @property
    def segment_bytes(self) -> int:
        """The size of one chunk segment."""
        return self.segment_mib * MIB


_PORTS = ("sftp_port", "peer_port", "gossip_port", "admin_port")
_LATER = ("zone", "heal", "admin_url", "admin_certificate", "admin_key", "traces_endpoint", "stop_notice_s",
          "commands", "command_user")
"""Not written where they have their defaults: the first release refuses keys that it does not know."""
_TYPES = {int: "a whole number", bool: "true or false", str: "a string"}
_RANGES = {"workers": (0, 256), "segment_mib": (8, 4096), "drain_timeout_s": (0, 3600), "stop_notice_s": (0, 600)}


def parse(text: str, where: str) -> Settings:
    """Settings from TOML text; `where` names the file in errors. Raises ConfigError."""
    try:
        table = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        if "\u00a0" in text:  # a blank that looks like any other; in a value it may stand
            return parse(text.replace("\u00a0", " "), where)
        raise ConfigError(f"{where} is not valid TOML: {error}") from None
    known = {f.name: f for f in fields(Settings)}
    for key, value in table.items():
        if key not in known:
            raise ConfigError(f"{where}: unknown key {key!r}; known are {', '.join(sorted(known))}")
        if key == "commands":
            if type(value) is not list or not all(type(path) is str and path.startswith("/") for path in value):
                raise ConfigError(f'{where}: commands must be a list of full paths, like ["/usr/local/bin/import"]')
            table[key] = tuple(value)
            continue
        want = {"int": int, "bool": bool}.get(str(known[key].type), str)
        if key in ("log_level", "log_format") and type(value) is str:
            table[key] = value.lower()
        if type(value) is not want:
            raise ConfigError(
                f"{where}: {key} must be {_TYPES[want]}, not {value!r}"
            )
    for key in ("name", "advertise"):
        if not table.get(key):
            raise ConfigError(f'{where}: {key} is missing; add {key} = "..."')
    settings = Settings(**table)
    for key in _PORTS:
        if not 1 <= getattr(settings, key) <= 65535:
            raise ConfigError(f"{where}: {key} must be 1..65535, not {getattr(settings, key)}")
    for key, (low, high) in _RANGES.items():
        if not low <= getattr(settings, key) <= high:
            raise ConfigError(f"{where}: {key} must be {low}..{high}, not {getattr(settings, key)}")
    if settings.log_level not in ("debug", "info", "warning", "error"):
        raise ConfigError(f"{where}: log_level must be debug, info, warning or error, not {settings.log_level!r}")
    if settings.log_format not in ("text", "json"):
        raise ConfigError(f"{where}: log_format must be text or json, not {settings.log_format!r}")
    if settings.zone and user_name_problem(settings.zone):
        raise ConfigError(f"{where}: zone {clipped(settings.zone, 64)!r} is not possible: give {NAME_RULE}")
    if user_name_problem(settings.command_user):
        raise ConfigError(f"{where}: command_user must be the name or number of a system user")
    if settings.admin_key and not settings.admin_certificate:
        raise ConfigError(f'{where}: admin_key has no certificate; add admin_certificate = "..."')
    if settings.admin_url and not is_web_address(settings.admin_url, has_path=False):
        raise ConfigError(f'{where}: admin_url must be like "https://files.example:7480", without a path')
    if settings.traces_endpoint and not is_web_address(settings.traces_endpoint):
        raise ConfigError(f'{where}: traces_endpoint must be like "http://127.0.0.1:4318"')
    taken: dict[int, str] = {}
    for key in ("sftp_port", "peer_port", "admin_port"):  # the gossip port is UDP and may equal the peer port
        port = getattr(settings, key)
        if port in taken:
            raise ConfigError(f"{where}: {key} and {taken[port]} are both {port}; choose different ports")
        taken[port] = key
    return settings


def load(data_dir: Path) -> Settings:
    """The settings of a data directory. Raises ConfigError."""
    path = data_dir / FILE_NAME
    try:
        return parse(text_of_bytes(path.read_bytes()), str(path))
    except FileNotFoundError:
        raise ConfigError(
            f"{data_dir} holds no {FILE_NAME}; make a node there with raftmft init or raftmft dev"
        ) from None
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from None


def render(settings: Settings) -> str:
    """TOML text which `parse` reads back to an equal value."""
    lines = ["# Settings of this host. All else is cluster-wide: raftmft config."]
    for f in fields(Settings):
        value = getattr(settings, f.name)
        if f.name in _LATER and value == f.default:
            continue
        lines.append(f"{f.name} = {_toml(value)}")
    return "\n".join(lines) + "\n"


def _toml(value: int | str | tuple[str, ...]) -> str:
    if isinstance(value, tuple):
        return f"[{', '.join(map(_toml, value))}]"
    return str(value).lower() if isinstance(value, int) else f'"{_escape(value)}"'


def _escape(value: str) -> str:
    return "".join(f"\\u{ord(c):04x}" if c in '"\\' or ord(c) < 32 or ord(c) == 127 else c for c in value)
