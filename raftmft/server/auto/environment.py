"""Reads the configuration of a container from its environment variables (docs/reference/configuration.md)."""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from raftmft.cluster.discovery import Discovery
from raftmft.core.members.registry import MAX_MEMBERS
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.node.config.common.spelling import FLAGS
from raftmft.node.host import families
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings, load, parse, render
from raftmft.server.auto.record import RECORD, ClusterRecord, record_at
from raftmft.text.addresses import host_of
from raftmft.text.encodings import text_of_bytes

SECRET = "RAFTMFT_JOIN_SECRET"
SET = "RAFTMFT_SET_"
CERTIFICATE_NAMES = "RAFTMFT_CERTIFICATE_NAMES"
"""Adds to the setting, unlike the variable that begins with SET."""
LEAST_SECRET_CHARS = 32
LEAST_REPLICAS = 2
"""An operator who scales to fewer pods is shutting the cluster down or recovering it: no member leaves or waits."""


@immutable
class Auto:
    """The configuration of `--auto`.

    `peers` is the DNS name of all pods. `founders` names the initial members, of which the first creates the cluster.
    `pod_uid` is empty outside Kubernetes.
    """

    settings: Settings
    discovery: Discovery
    peers: str
    founders: tuple[str, ...]
    cluster: str
    record: ClusterRecord | None
    is_maintenance: bool
    pod_uid: str


def read(environment: Mapping[str, str], data_dir: Path | None = None) -> Auto:
    """Returns the configuration in these environment variables. Raises ConfigError."""
    if not (peers := environment.get("RAFTMFT_PEERS", "").strip()):
        raise ConfigError("--auto needs RAFTMFT_PEERS: the DNS name that resolves to the addresses of all members")
    count = environment.get("RAFTMFT_FOUNDERS", "3").strip()
    if not count.isdecimal() or not 1 <= int(count) <= MAX_MEMBERS:
        raise ConfigError(f"RAFTMFT_FOUNDERS must be 1 to {MAX_MEMBERS}: the initial number of members")
    cluster = environment.get("RAFTMFT_CLUSTER_NAME", "raftmft").strip()
    if user_name_problem(cluster):
        raise ConfigError(f"RAFTMFT_CLUSTER_NAME is not valid; use {NAME_RULE}")
    settings = _settings(environment, host_of(peers), data_dir)
    stem, number = numbered(settings.name)
    if number is None or user_name_problem(settings.name):
        raise ConfigError(
            f"--auto needs numbered names like files-0, files-1, files-2, not {settings.name!r}; set the "
            f"host name or {SET}NAME"
        )
    founders = tuple(f"{stem}-{each}" for each in range(int(count)))
    is_maintenance = FLAGS.get(environment.get("RAFTMFT_MAINTENANCE", "").strip().lower() or "false")
    if is_maintenance is None:
        raise ConfigError("RAFTMFT_MAINTENANCE must be true or false")
    return Auto(
        settings,
        Discovery(_secret(environment)),
        peers,
        founders,
        cluster,
        record_at(environment.get(RECORD, "").strip()),
        is_maintenance,
        environment.get("RAFTMFT_POD_UID", ""),
    )


def numbered(name: str) -> tuple[str, int | None]:
    """Splits a name like "files-2" into ("files", 2). The number is None if the name has none."""
    found = re.fullmatch(r"(.+)-(0|[1-9][0-9]*)", name)
    return (found[1], int(found[2])) if found else (name, None)


def _secret(environment: Mapping[str, str]) -> str:
    secret = environment.get(SECRET, "")
    if file := environment.get(f"{SECRET}_FILE"):
        try:
            secret = text_of_bytes(Path(file).read_bytes())
        except (OSError, ValueError) as error:
            raise ConfigError(f"{SECRET}_FILE {file}: {getattr(error, 'strerror', error)}") from None
    if len(secret.strip()) < LEAST_SECRET_CHARS:
        raise ConfigError(
            f"--auto needs {SECRET}_FILE or {SECRET} with at least {LEAST_SECRET_CHARS} random "
            "characters; generate them with openssl rand -hex 32"
        )
    return secret.strip()


def _settings(environment: Mapping[str, str], peers: str, data_dir: Path | None) -> Settings:
    settings = {SET + each.name.upper(): each for each in fields(Settings)}
    given: dict[str, Any] = {}
    for variable in (name for name in environment if name.startswith(SET)):
        if variable not in settings:
            raise ConfigError(f"{variable} is not a setting; use one of {', '.join(sorted(settings))}")
        setting = settings[variable]
        given[setting.name] = _value(variable, environment[variable].strip(), setting.default)
    added_names = _list(CERTIFICATE_NAMES, environment.get(CERTIFICATE_NAMES, "").strip())
    given["certificate_names"] = (*given.get("certificate_names", ()), *added_names)
    name = given.get("name", socket.gethostname().partition(".")[0])
    given["advertise"] = host_of(given.get("advertise", f"{name}.{peers}"))
    if "listen" not in given and families.is_ipv6_only() and not (data_dir and _is_ipv4_member(data_dir)):
        given["listen"] = families.default_listen(given["advertise"])
        # The chart asks for all interfaces in this way, because it cannot know the family of the pods.
        if given.get("admin_listen") == families.ANY_IPV4:
            given["admin_listen"] = given["listen"]
    given.setdefault("admin_listen", families.loopback())
    return parse(render(replace(Settings(name, "", families.ANY_IPV4), **given)), f"{SET}*")


def _is_ipv4_member(data_dir: Path) -> bool:
    """A container in its host's network may start before DHCP has answered, which must not open its ports for IPv6."""
    try:
        return DataDir(data_dir).seed.exists() and load(data_dir).listen == families.ANY_IPV4
    except ConfigError, OSError:
        return False


def _value(variable: str, text: str, default: object) -> object:
    """Converts a variable to the type of the setting's default.

    Text that does not fit is left for `parse` to reject.
    """
    if isinstance(default, bool):
        return FLAGS.get(text.lower(), text)
    if isinstance(default, int):
        return int(text) if text.isdecimal() else text
    return _list(variable, text) if isinstance(default, tuple) else text


def _list(variable: str, text: str) -> tuple[str, ...]:
    """Reads a JSON array of strings, or items separated by commas or line breaks. Colons also separate paths."""
    has_paths = variable == f"{SET}COMMANDS"
    if not text.startswith("["):
        return tuple(filter(None, map(str.strip, re.split(r"[,:\n]" if has_paths else r"[,\n]", text))))
    with suppress(ValueError, RecursionError):
        items = json.loads(text)
        if all(isinstance(item, str) for item in items):
            return tuple(items)
    example = ["/opt/a", "/opt/b"] if has_paths else ["a.example", "b.example"]
    raise ConfigError(f"{variable} is not a list; write it like {','.join(example)} or {json.dumps(example)}")
