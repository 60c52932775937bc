"""Settings of one host: D/raftmft.toml, parsed once into a frozen value. All else is cluster-wide, in Raft.

`Settings` is the one definition, from which pydantic's model is derived (node/resources/common/model.py).
Unknown keys, wrong types and contradictions are a ConfigError of one line that names the file and the key.
"""

from __future__ import annotations

import os
import tomllib
from collections.abc import Callable
from dataclasses import dataclass, field, fields
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.errors import ConfigError
from raftmft.node.resources.common.spelling import flag_of
from raftmft.text.addresses import is_web_address
from raftmft.text.encodings import text_of_bytes

if TYPE_CHECKING:
    from raftmft.node.resources.common.model import Resource

FILE_NAME = "raftmft.toml"
MIB = 1 << 20
COMMAND_USER = "raftmft-command"
MAX_PORT = 65535


def _whole(default: int, low: int, high: int) -> Any:
    return field(default=default, metadata={"ge": low, "le": high})


def _read_by(read: Callable[[str], Any], default: Any) -> Any:
    return field(default=default, metadata={"read": lambda value: read(value) if isinstance(value, str) else value})


def _text(default: str, is_valid: Callable[[str], bool], asked: str) -> Any:
    def read(text: str) -> str:
        if text != default and not is_valid(text):
            raise ValueError(f"it must be {asked}")
        return text

    return _read_by(read, default)


def _full_paths(value: Any) -> tuple[str, ...]:
    if type(value) is not list or not all(type(path) is str and path.startswith("/") for path in value):
        raise ValueError('it must be a list of full paths, like ["/usr/local/bin/import"]')
    return tuple(value)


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

    name: str = field(metadata={"min_length": 1})
    advertise: str = field(metadata={"min_length": 1})
    listen: str = "127.0.0.1"
    sftp_port: int = _whole(2222, 1, MAX_PORT)
    peer_port: int = _whole(7400, 1, MAX_PORT)
    gossip_port: int = _whole(7400, 1, MAX_PORT)
    admin_listen: str = "127.0.0.1"
    admin_port: int = _whole(7480, 1, MAX_PORT)
    workers: int = _whole(0, 0, 256)
    segment_mib: int = _whole(256, 8, 4096)
    drain_timeout_s: int = _whole(20, 0, 3600)
    log_level: Literal["debug", "info", "warning", "error"] = _read_by(str.lower, "info")
    log_format: Literal["text", "json"] = _read_by(str.lower, "text")
    log_file: str = ""
    zone: str = _text("", lambda text: not user_name_problem(text), NAME_RULE)
    heal: bool = _read_by(flag_of, True)
    admin_url: str = _text("", lambda text: is_web_address(text, has_path=False),
                           'a URL like "https://files.example:7480", without a path')
    admin_certificate: str = ""
    admin_key: str = ""
    traces_endpoint: str = _text("", is_web_address, 'a URL like "http://127.0.0.1:4318"')
    stop_notice_s: int = _whole(0, 0, 600)
    commands: tuple[str, ...] = field(default=(), metadata={"read": _full_paths})
    command_user: str = _text(COMMAND_USER, lambda text: not user_name_problem(text),
                              "the name or number of a system user")

    @property
    def worker_count(self) -> int:
        """How many session workers this node runs."""
        return self.workers or max(1, len(os.sched_getaffinity(0)))

    @property
    def segment_bytes(self) -> int:
        """The size of one chunk segment."""
        return self.segment_mib * MIB


_LATER = ("zone", "heal", "admin_url", "admin_certificate", "admin_key", "traces_endpoint", "stop_notice_s",
          "commands", "command_user")
"""Not written where they have their defaults: the first release refuses keys that it does not know."""


def parse(text: str, where: str) -> Settings:
    """Settings from TOML text; `where` names the file in errors. Raises ConfigError."""
    try:
        table = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        if "\u00a0" in text:  # a blank that looks like any other; in a value it may stand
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
    from raftmft.node.resources.common.model import model_of

    model = model_of(Settings)
    model.unknown, model.between = "unknown key", ".."
    return model


def _check_together(settings: Settings) -> None:
    if settings.admin_key and not settings.admin_certificate:
        raise ValueError('admin_key has no certificate; add admin_certificate = "..."')
    taken: dict[int, str] = {}
    for key in ("sftp_port", "peer_port", "admin_port"):  # the gossip port is UDP and may equal the peer port
        port = getattr(settings, key)
        if port in taken:
            raise ValueError(f"{key} and {taken[port]} are both {port}; choose different ports")
        taken[port] = key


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
